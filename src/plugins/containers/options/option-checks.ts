/** Applies the table of options: refuses what must not be ignored, and words the warnings for the rest. Pure. */
import { OvlError } from "../../../base/errors.ts"
import type { NetworkRecord } from "../../../model/networks/network.ts"
import { problemOfTenant } from "../../../model/tenants/tenant.ts"
import { type NetworkSettings, OPTION_TABLE, OPTIONS_HINT, type OptionRow } from "./option-table.ts"
import { DRIVER_OPTION_LABEL } from "../../../model/networks/closing-options.ts"
import { newProblem, type Problem } from "../../../model/problem.ts"

/** The values of options, by their names in `OPTION_TABLE`. The value of a flag is empty. */
export type GivenOptions = Record<string, string>

const { dockerNetwork, podmanNetwork, driver, dockerContainer, podmanContainer, cni } = OPTION_TABLE
const ROWS = {
  dockerNetwork: [...dockerNetwork.rows, ...driver.rows],
  podmanNetwork: [...podmanNetwork.rows, ...driver.rows],
  dockerContainer: dockerContainer.rows,
  podmanContainer: podmanContainer.rows,
  cni: cni.rows,
}
export type OptionScope = keyof typeof ROWS

/** A network keeps the options that it has no field for as labels with these prefixes. */
export const OPTION_LABELS = {
  /** The label prefix for Docker's driver options. */
  driver: DRIVER_OPTION_LABEL,
  docker: "ovl.docker-flag.",
  podman: "ovl.podman-option.",
}

/** The most characters of an option and its value that a message shows. */
const SHOWN_MAX_CHARS = 160

export interface IgnoredOption {
  /** The option's name together with its value. */
  option: string
  why: string
}

function rowOf(scope: OptionScope, name: string, value: string): OptionRow | undefined {
  const matches = (each: string) =>
    each.endsWith("*") ? name.startsWith(each.slice(0, -1)) : each === name || each === `${name}=${value}`
  return ROWS[scope].find(({ names }) => names.some(matches))
}

function unmet(scope: OptionScope, given: GivenOptions, network: NetworkSettings) {
  return Object.entries(given).flatMap(([name, value]) => {
    const row = rowOf(scope, name, value)
    if (!row || row.handling === "honoured" || row.unless?.some(({ applies }) => applies(value, network))) return []
    const option = value === "" ? name : `${name}${name.includes("--") ? " " : "="}${value}`
    return { name, row, option: option.slice(0, SHOWN_MAX_CHARS) }
  })
}

/** Returns the options that have no effect, including refused options, which an earlier release may have accepted. */
export function ignoredOptions(scope: OptionScope, given: GivenOptions, network: NetworkSettings): IgnoredOption[] {
  return unmet(scope, given, network).map(({ option, row }) => ({ option, why: row.text }))
}

/** Throws container_option_unsupported for an option that must be refused. Call before anything is created. */
export function checkOptions(scope: OptionScope, given: GivenOptions, network: NetworkSettings): void {
  const found = unmet(scope, given, network).find(({ row }) => row.handling === "refused")
  if (!found) return
  const isUnknown = found.row.names.includes("*")
  throw new OvlError(
    "container_option_unsupported",
    `option ${isUnknown ? found.name : found.option}: ${found.row.text}`,
    {
      hint: isUnknown ? OPTIONS_HINT : "leave the option out",
    },
  )
}

/** Returns the warning for an ignored option. `subject` names its owner, such as `network red`. */
export function optionProblem(subject: string, { option, why }: IgnoredOption): Problem {
  return newProblem("container_option_ignored", {
    message: `${subject}: option ${option} is not honoured: ${why}`,
    hint: "create it again without the option",
  })
}

export function labelsOfOptions(prefix: string, options: GivenOptions): Record<string, string> {
  return Object.fromEntries(Object.entries(options).map(([name, value]) => [prefix + name, value]))
}

export function optionsInLabels(prefix: string, labels: Record<string, string>): GivenOptions {
  const own = Object.entries(labels).filter(([label]) => label.startsWith(prefix))
  return Object.fromEntries(own.map(([label, value]) => [label.slice(prefix.length), value]))
}

/** The warnings for the options that a runtime's `network create` was given. */
export function networkOptionProblems(runtime: "docker" | "podman", network: NetworkRecord): Problem[] {
  const prefixes = runtime === "docker" ? [OPTION_LABELS.driver, OPTION_LABELS.docker] : [OPTION_LABELS.podman]
  return prefixes
    .flatMap((prefix) => ignoredOptions(`${runtime}Network`, optionsInLabels(prefix, network.labels), network))
    .map((ignored) => problemOfTenant(optionProblem(`network ${network.name}`, ignored), network.tenant))
}
