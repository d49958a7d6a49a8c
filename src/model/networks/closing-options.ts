/** The driver options of container runtimes that close a network. */
import type { NetworkRecord } from "./network.ts"
import { CLOSINGS, type Setting } from "./setting-table.ts"

/** A network that Docker has created keeps its driver options as labels with this prefix. */
export const DRIVER_OPTION_LABEL = "ovl.docker-option."

/** Whether a driver option is switched on. An option without a value is. */
export function isOptionOn(value: string | undefined): boolean {
  return value !== undefined && /^(|true|1)$/i.test(value)
}

/** Whether Docker has created the network with a driver option that turns the flag on. */
export function hasDriverOption({ labels }: NetworkRecord, { driverOption }: Setting): boolean {
  return driverOption?.names.some((name) => isOptionOn(labels[DRIVER_OPTION_LABEL + name])) ?? false
}

/** Whether Docker's driver options would create the network more open than it is. */
export function isClosedBeyondOptions(network: NetworkRecord): boolean {
  return CLOSINGS.some((row) => network[row.field] && !(network.labelRules && hasDriverOption(network, row)))
}
