/** Converts the networks of a lab file to the requests of `ovl network create`. */
import type { NetworkSpec } from "../../model/network.ts"
import { parseIp } from "../../model/addresses/ip.ts"
import { validateSubnets, assignGateways } from "../../model/addresses/network-subnets.ts"
import { type MistakeReport, UniqueValues } from "./mistake-report.ts"
import type { LabFile } from "./schema.ts"

type NetworkEntry = NonNullable<LabFile["networks"]>[string]

export function resolveNetworks(file: LabFile, report: MistakeReport): NetworkSpec[] {
  const names = new UniqueValues()
  const vnis = new UniqueValues()
  return Object.entries(file.networks ?? {}).map(([name, entry]) => {
    const path = ["networks", name]
    const other = names.claim(name, name)
    if (other !== null) report.addForKey(path, `the name is used by ${other}: case is ignored`)
    const owner = entry.vni === undefined ? null : vnis.claim(String(entry.vni), `network ${name}`)
    if (owner !== null) report.add([...path, "vni"], `VNI ${entry.vni} is used by ${owner}`)
    const spec = specOf(name, entry, report)
    report.validate([...path, entry.subnet === undefined ? "ip-range" : "subnet"], () => validateSubnets(spec))
    return spec
  })
}

/** Keys that the file does not have are left out: saved and new requests are compared as JSON. */
function specOf(name: string, entry: NetworkEntry, report: MistakeReport): NetworkSpec {
  const path = ["networks", name]
  const requested = entry.subnet === undefined ? [] : [entry.subnet].flat()
  const gateways = entry.gateway === undefined ? [] : [entry.gateway].flat()
  const malformed = gateways.filter((gateway) => parseIp(gateway) === null)
  for (const gateway of malformed) report.add([...path, "gateway"], `${gateway}: not an IP address`)
  const wellFormed = gateways.filter((gateway) => !malformed.includes(gateway))
  const subnets =
    report.validate([...path, "gateway"], () => assignGateways(requested, wellFormed)) ?? assignGateways(requested, [])
  const labels = Object.keys(entry.labels ?? {}).map((key) => [key, report.text([...path, "labels", key])])
  return {
    name,
    ...(subnets.length > 0 && { subnets }),
    ...(entry["ip-range"] !== undefined && { ipRange: entry["ip-range"] }),
    ...(entry.vni !== undefined && { vni: entry.vni }),
    ...(entry.mtu !== undefined && { mtu: entry.mtu }),
    ...(entry.internal && { internal: true }),
    ...(entry.secure && { secure: true }),
    ...(entry.multicast && { multicast: true }),
    ...(entry["allow-spoof"] && { allowSpoof: true }),
    ...(labels.length > 0 && { labels: Object.fromEntries(labels) }),
  }
}
