/**
 * Types with which a command declares its options and arguments, and the value types that `run` receives for them.
 * Parsing, help, completion, configuration keys and the reference pages all use these declarations.
 */
import type { KindOf, Plural } from "../model/resources.ts"

/** The value of an option's `config` that says that the option cannot be set in the configuration file. */
export const NO_CONFIG_KEY = ""

/**
 * What a value must look like (`check-values.ts`), and which names completion offers for it. `new network` is the name
 * of a network to create; `network` refers to an existing one by name, id or the beginning of an id.
 */
export type ValueFormat =
  | `new ${KindOf<Plural> | "workload"}`
  | (KindOf<Plural> | "workload" | "lab" | "host" | "link end" | "lab workload")
  | ("address" | "ipv6" | "source" | "mac" | "ifname" | "key" | "uint64" | "code")
  | PortFormat
  | ("restart policy" | "signal" | "memory" | "cpus" | "workload route" | "sysctl" | "quota" | "size quota")

/** The formats of port values, in this order: `8080:80`, `80[:8080][/udp]`, `80[/udp]` and `80`. */
export type PortFormat = "port mapping" | "service port" | "port" | "tcp port"

interface OptionCommon {
  /** The letter of the short option: `d` for `-d`. */
  short?: string
  description: string
  /** Key in the configuration file, or NO_CONFIG_KEY. Default: the command's path plus the option's name. */
  config?: string
  /**
   * The option's environment variable, in place of the one derived from its name. An option that is added to a released
   * command includes the command's name (`OVL_VERSION_LICENSES`), so that a variable which a script already sets gains
   * no meaning.
   */
  variable?: string
  /** Whether the option has neither an environment variable nor a configuration key, like `--help`. */
  commandLineOnly?: boolean
  /** Whether help and completion omit the option, such as one that is only accepted for users of docker. */
  hidden?: boolean
  /** Whether the value is a credential, which is never printed. */
  secret?: boolean
  format?: ValueFormat
  /** What completion offers for a value whose format is not checked. */
  suggests?: ValueFormat | readonly string[]
}

/** An option that is on or off. `--no-<name>` turns off what a variable or the configuration file turned on. */
export interface FlagOption extends OptionCommon {
  kind: "flag"
}

export interface TextOption extends OptionCommon {
  kind: "text"
  /** Placeholder of the value in help: `PATH`. */
  value: string
  default?: string
  /**
   * Whether the option accepts `off`. The other words for false become `off`, and the words for true become the
   * default, if there is one.
   */
  canBeOff?: boolean
  /**
   * Whether a doubtful path such as `~/x`, `$HOME/x` or `off` is refused. Otherwise such a path is read as relative,
   * with a warning.
   */
  strictPath?: boolean
  choices?: readonly string[]
  /**
   * Whether a second value is refused, for options where users may expect both to count. Otherwise the last value wins.
   */
  once?: boolean
}

/** An option that takes a whole number, or a duration (`90s`, `24h`, `1h30m`), which becomes milliseconds. */
export interface NumberOption extends OptionCommon {
  kind: "integer" | "duration"
  value: string
  default?: number
  /** Whether a duration can be `off`, which becomes 0. */
  canBeOff?: boolean
  min?: number
  max?: number
}

/** A repeatable option. Each value may hold several items separated by commas. */
export interface ListOption extends OptionCommon {
  kind: "list"
  value: string
  /** An item may contain commas, as a path does. Only the option's variable is split at them. */
  keepsCommas?: boolean
}

/** A repeatable option that takes `KEY=VALUE`. */
export interface PairOption extends OptionCommon {
  kind: "pair"
  value: string
  /** A bare `KEY` takes its value from the caller's environment, like docker's `-e`. */
  inherit?: boolean
}

export type Option = FlagOption | TextOption | NumberOption | ListOption | PairOption
export type OptionTable = Readonly<Record<string, Option>>

export interface Argument {
  /** The argument's name in help, such as `NAME`. */
  name: string
  description: string
  optional?: boolean
  /**
   * How many words the argument takes: `one` (default), `many` (all that follow), or `command` (the rest of the line,
   * options included, unparsed).
   */
  takes?: "one" | "many" | "command"
  format?: ValueFormat
  /** Whether the argument keeps bytes that are not UTF-8, as a key always does. `bytesFromText` restores them. */
  bytes?: boolean
  /** What completion offers for an argument whose format is not checked. */
  suggests?: ValueFormat | readonly string[]
  /** The only accepted values. */
  choices?: readonly string[]
}
export type ArgumentTable = Readonly<Record<string, Argument>>

type ValueOf<O extends Option> = O extends FlagOption
  ? boolean
  : O extends ListOption | PairOption
    ? string[]
    : O extends { kind: "integer" | "duration" }
      ? O extends { default: number }
        ? number
        : number | undefined
      : O extends { default: string }
        ? string
        : string | undefined
export type OptionValues<O extends OptionTable> = { [K in keyof O]: ValueOf<O[K]> }

type ArgumentValue<A extends Argument> = A extends { takes: "many" | "command" }
  ? string[]
  : string | (A extends { optional: true } ? undefined : never)
export type ArgumentValues<A extends ArgumentTable> = { [K in keyof A]: ArgumentValue<A[K]> }

/** Where an option's value came from, highest precedence first. */
export type Origin = "line" | "variable" | "file" | "default"
export const PRECEDENCE: readonly (Origin | undefined)[] = ["line", "variable", "file", "default"]

/** The texts of one option from one source, before conversion. */
export interface GivenTexts {
  /** The source, for error messages: `--vni`, `OVL_VNI`, `/etc/ovl/config.yaml:3: vni`. */
  given: string
  texts: string[]
}

/** An option as typed on the command line. The texts of a flag are `true` and `false`. */
export interface GivenOption extends GivenTexts {
  name: string
}

/** The environment variable of an option: `OVL_DATA_DIR` for `data-dir`. */
export function variableOf(optionName: string, option?: Option): string {
  return option?.variable ?? `OVL_${optionName.toUpperCase().replaceAll("-", "_")}`
}

/** The dotted configuration key of an option, or null if it has none. `command` is null for a global option. */
export function configKeyOf(command: { path: readonly string[] } | null, name: string, option: Option): string | null {
  if (option.commandLineOnly) return null
  if (option.config !== undefined) return option.config === NO_CONFIG_KEY ? null : option.config
  return [...(command?.path ?? []), name].join(".")
}

/** Key and value of an option of the kind `pair`. */
export function splitPair(pair: string): [string, string] {
  const at = pair.indexOf("=")
  return [pair.slice(0, at), pair.slice(at + 1)]
}

/** Returns the values of a list option, or undefined if it has none, as for an optional field of a request. */
export function givenList(values: string[]): string[] | undefined {
  return values.length > 0 ? values : undefined
}

export const NETWORK_ARGUMENT = { name: "NET", description: "The network's name or id", format: "network" } as const
