/** Option values from the command line, the environment, the configuration file and the defaults, in that order. */
import type { Warn } from "../../base/byte-text.ts"
import {
  configKeyOf,
  type GivenOption,
  type GivenTexts,
  type Option,
  type OptionTable,
  type Origin,
  variableOf,
} from "../option.ts"
import type { Configuration } from "./config-file.ts"
import { convert } from "./convert.ts"

export type Environment = Record<string, string | undefined>

export interface ResolvedOptions {
  values: Record<string, unknown>
  origins: Record<string, Origin>
  /**
   * Each option's source, for error messages: `--mtu`, `OVL_MTU`, `/etc/ovl/config.yaml:3: mtu`. No entry for a
   * default.
   */
  given: Record<string, string>
}

/**
 * Resolves each option of `table` from the source of highest precedence. `command` is null for the global options.
 * Errors: option_value_invalid.
 */
export function resolveOptions(
  table: OptionTable,
  command: { path: readonly string[] } | null,
  line: ReadonlyMap<string, GivenOption>,
  env: Environment,
  configuration: Configuration,
  warn?: Warn,
): ResolvedOptions {
  const resolved: ResolvedOptions = { values: {}, origins: {}, given: {} }
  for (const [name, option] of Object.entries(table)) {
    const variable = variableOf(name, option)
    const key = configKeyOf(command, name, option)
    const sources: [Origin, GivenTexts | undefined][] = [
      ["line", line.get(name)],
      ["variable", option.commandLineOnly ? undefined : fromVariable(variable, env[variable], option)],
      ["file", key === null ? undefined : configuration.get(key)],
    ]
    const [origin, input] = sources.find(([, texts]) => texts !== undefined) ?? (["default", undefined] as const)
    resolved.origins[name] = origin
    if (input) resolved.given[name] = input.given
    resolved.values[name] = input ? convert(option, input, env, warn) : fallback(option)
  }
  return resolved
}

/**
 * Splits the value of an environment variable into an option's texts. An empty variable counts as unset: shells and
 * unit files often leave one. Pairs are written one per line, or `KEY=VALUE,KEY=VALUE` on one line. Variables for a
 * workload's environment are not split at commas, which their values often contain.
 */
function fromVariable(variable: string, text: string | undefined, option: Option): GivenTexts | undefined {
  if (text === undefined || text === "") return undefined
  if (option.kind === "list" && option.keepsCommas) return { given: variable, texts: text.split(",") }
  if (option.kind !== "pair") return { given: variable, texts: [text] }
  const separator = option.inherit || text.includes("\n") ? "\n" : COMMA_BEFORE_PAIR
  return { given: variable, texts: text.split(separator).filter((each) => each !== "") }
}

/** Matches a comma that begins another pair: in `a=1,2,b=3`, only the second comma. */
const COMMA_BEFORE_PAIR = /,(?=[^,=]+=)/

function fallback(option: OptionTable[string]): unknown {
  if (option.kind === "flag") return false
  if (option.kind === "list" || option.kind === "pair") return []
  return option.default
}
