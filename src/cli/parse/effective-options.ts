/** All options that the configuration file can contain, with their present values and origins, for `ovl config show`. */
import type { Command } from "../command.ts"
import { configKeyOf, type Option, type OptionTable, variableOf } from "../option.ts"
import type { Configuration } from "./config-file.ts"
import { type Environment, resolveOptions } from "./resolve-options.ts"
import type { Origin } from "../option.ts"
import type { GivenOption } from "../option.ts"

export interface EffectiveOption {
  /** Dotted configuration key: `network.create.mtu`. */
  key: string
  /** Name without dashes: `mtu`. */
  option: string
  variable: string
  value: unknown
  origin: Origin
  /** `--mtu`, `OVL_MTU` or `/etc/ovl/config.yaml:3`; null for a default. */
  source: string | null
}

/** Shown instead of a secret value. */
export const HIDDEN = "(hidden)"

/**
 * The global options, then those of each command; an option that several commands share is listed once. `line` has the
 * global options of the command line. Errors: option_value_invalid.
 */
export function effectiveOptions(
  globals: OptionTable,
  commands: readonly Command[],
  line: ReadonlyMap<string, GivenOption>,
  env: Environment,
  configuration: Configuration,
): EffectiveOption[] {
  const settings = new Map<string, EffectiveOption>()
  const add = (table: OptionTable, command: Command | null) => {
    const { values, origins, given } = resolveOptions(table, command, line, env, configuration)
    for (const [option, declared] of Object.entries(table)) {
      const key = configKeyOf(command, option, declared)
      if (key === null || settings.has(key)) continue
      const origin = origins[option] ?? "default"
      const source = given[option] === undefined ? null : sourceOf(given[option], key)
      const value = displayValue(declared, values[option])
      settings.set(key, { key, option, variable: variableOf(option, declared), value, origin, source })
    }
  }
  add(globals, null)
  for (const command of commands) add(command.options, command)
  return [...settings.values()]
}

/** Strips the trailing key from a `file:line: key` source. */
function sourceOf(source: string, key: string): string {
  const end = `: ${key}`
  return source.endsWith(end) ? source.slice(0, -end.length) : source
}

function displayValue(option: Option, value: unknown): unknown {
  return option.secret && value !== undefined ? HIDDEN : (value ?? null)
}
