/** The driver options of container runtimes that close a network. */
import type { NetworkRecord } from "./network.ts"

/** The name of each option, by the network's field. */
export const CLOSING_OPTIONS = { closed: ["closed"], closedEgress: ["closed-egress"] }
export const CLOSING_FIELDS = ["closed", "closedEgress"] as const
/** A network that Docker has created keeps its driver options as labels with this prefix. */
export const DRIVER_OPTION_LABEL = "ovl.docker-option."

/** Whether a driver option is switched on. An option without a value is. */
export function isOptionOn(value: string | undefined): boolean {
  return value !== undefined && /^(|true|1)$/i.test(value)
}

/** Whether Docker's driver options would create the network more open than it is. */
export function isClosedBeyondOptions(network: NetworkRecord): boolean {
  const hasOption = (name: string) => isOptionOn(network.labels[DRIVER_OPTION_LABEL + name])
  return CLOSING_FIELDS.some(
    (field) => network[field] && !(network.labelRules && CLOSING_OPTIONS[field].some(hasOption)),
  )
}
