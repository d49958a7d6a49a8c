/** What users give to runtimes: driver options of `docker|podman network create -o`, and published ports. */
import { OvlError } from "../../base/errors.ts"
import { canonicalIp } from "../../model/addresses/ip.ts"
import type { NetworkRecord, NetworkSpec } from "../../model/networks/network.ts"
import { DRIVER_FLAGS, NUMBER_OPTIONS, OPTIONS_HINT } from "./options/option-table.ts"
import { isOptionOn } from "../../model/networks/closing-options.ts"
import { commandIn } from "../../model/tenants/tenant.ts"
import { CLOSINGS } from "../../model/networks/setting-table.ts"

/** The options that are set and cannot change, as pairs of name and value. */
export function optionsOfNetwork(network: NetworkRecord): [string, string][] {
  const flags = DRIVER_FLAGS.filter(({ inPlace }) => inPlace !== "freely")
  return [...Object.entries(NUMBER_OPTIONS), ...flags.map(({ field, names }) => [field, names] as const)]
    .filter(([field]) => network[field as keyof NetworkRecord])
    .map(([field, [name]]) => [name!, String(network[field as keyof NetworkRecord])])
}

/**
 * Returns the network fields that the options set. `checkOptions` judges the other options. Errors:
 * container_option_unsupported.
 */
export function specOfOptions(options: Record<string, string>): Partial<NetworkSpec> {
  const fields = Object.entries(options).flatMap(([name, value]): [string, number | boolean][] => {
    const number = Object.entries(NUMBER_OPTIONS).find(([, names]) => names.includes(name))?.[0]
    const flag = DRIVER_FLAGS.find(({ names }) => names.some((each) => each === name))?.field
    if (number && /^\d+$/.test(value)) return [[number, Number(value)]]
    if (flag && /^(|true|false|1|0)$/i.test(value)) return [[flag, isOptionOn(value)]]
    if (number || flag) throw optionRefused(`${name}=${value}: must be ${number ? "a number" : "true or false"}`)
    return []
  })
  const { closed, closedEgress, ...spec }: Partial<NetworkSpec> = Object.fromEntries(fields)
  if (!closed && !closedEgress) return spec
  return { ...spec, ...(closed && { closed }), ...(closedEgress && { closedEgress }), labelRules: true }
}

/**
 * Refuses options that ask for more than an existing network has closed. Options never change such a network. Errors:
 * network_name_taken (conflict).
 */
export function checkClosed(options: Record<string, string>, network: NetworkRecord): void {
  const spec = specOfOptions(options)
  const open = CLOSINGS.find(({ field }) => spec[field] && !network[field])
  if (!open) return
  const option = open.key
  throw new OvlError("network_name_taken", `network ${network.name}: exists without the option ${option}`, {
    hint: `choose another name, or close it: \`${commandIn(network.tenant, `network update ${network.name} --${option}`)}\``,
  })
}

/**
 * Refuses to use an existing unencrypted network when the options ask for encryption. Errors: network_name_taken
 * (conflict).
 */
export function checkEncryption(options: Record<string, string>, { name, secure, tenant }: NetworkRecord): void {
  if (secure || !specOfOptions(options).secure) return
  throw new OvlError("network_name_taken", `network ${name}: exists without encryption`, {
    hint: `choose another name, or encrypt it: \`${commandIn(tenant, `network update ${name} --secure`)}\``,
  })
}

function optionRefused(why: string): OvlError {
  return new OvlError("container_option_unsupported", `option ${why}`, {
    hint: OPTIONS_HINT,
  })
}

/** Parses the protocol of a published port, by default TCP. Errors: container_option_unsupported. */
export function protocolOf(text: string | null | undefined): "tcp" | "udp" {
  const protocol = (text || "tcp").toLowerCase()
  if (protocol === "tcp" || protocol === "udp") return protocol
  throw unsupported(`${protocol} is neither tcp nor udp`)
}

/** Parses the host address of a published port. Null means all addresses. Errors: container_option_unsupported. */
export function hostAddress(text: string | null | undefined): string | null {
  if (!text || text === "0.0.0.0") return null
  const address = canonicalIp(text)
  if (address === null) throw unsupported(`${JSON.stringify(text)} is not an IP address`)
  return address
}

function unsupported(why: string): OvlError {
  return new OvlError("container_option_unsupported", `published port: ${why}`, { hint: "leave this port out" })
}
