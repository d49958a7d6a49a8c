/** Finds what the cluster of a lab would refuse: MTUs, subnets, published ports and what exceeds a tenant's quotas. */
import { OvlError, tryOr } from "../../base/errors.ts"
import { MTU_MAX_BYTES } from "../../base/limits.ts"
import { bareIp, familyOf } from "../../model/addresses/ip.ts"
import { validateSubnets, withDefaultSubnet } from "../../model/addresses/network-subnets.ts"
import type { MistakeReport } from "../../model/file/file-error.ts"
import { checkEgressClash, checkMtuFits } from "../../model/networks/network-fit.ts"
import { vxlanOverhead } from "../../model/views.ts"
import { networkSettings } from "../../model/networks/network-settings.ts"
import { isIpv6Only, mappingsOverlap, parsePortMapping, type PortMapping } from "../../model/ports/port-mapping.ts"
import { EGRESS_BRIDGE_ADDRESS, nodeRecord } from "../cluster/predicted-cluster-state.ts"
import { portOf } from "../sites/reach.ts"
import { tenantIn } from "../tenants.ts"
import type { LabHost, LabWorkload, Topology } from "../topology.ts"

type Lab = Pick<Topology, "name" | "hosts" | "tenants" | "networks" | "workloads">

/** The address and port of each daemon's HTTP API, written as a port mapping. */
const API_PORT = "127.0.0.1:8500:8500"

export function checkOnCluster(lab: Lab, report: MistakeReport): void {
  checkNetworks(lab, report)
  checkQuotas(lab, report)
  for (const workload of lab.workloads) {
    const host = lab.hosts.find(({ name }) => name === workload.host)
    for (const [at, text] of workload.publish.entries()) {
      const mapping = tryOr(null, () => parsePortMapping(text))
      const why = host && mapping && whyNotPublished(mapping, host, workload, lab)
      if (why) report.add(["workloads", workload.name, "ports", at], `${text}: ${why}`)
    }
  }
}

function checkNetworks(lab: Lab, report: MistakeReport): void {
  // These records have no egress bridges, because each daemon will choose a subnet that no network has. `planCluster`
  // checks the bridges that already exist.
  const nodes = lab.hosts.map((host) => nodeRecord(lab, host))
  for (const spec of lab.networks) {
    const path = ["networks", spec.name]
    const refuse = (key: string, remedy: () => string, check: () => void) => {
      const error = refusalOf(check)
      if (error) report.add([...path, key], `${error.message}: ${remedy()}`)
    }
    refuse(
      "mtu",
      () => mtuRemedy(lab, spec, report),
      () => checkMtuFits(spec.mtu, nodes, spec.secure ?? false),
    )
    const settings = tryOr(null, () => networkSettings(spec, validateSubnets(spec) ?? withDefaultSubnet(spec)))
    const remedy = () => "choose another subnet, or add `internal: true`"
    if (settings) refuse("subnet", remedy, () => checkEgressClash(settings, settings.subnets, nodes))
  }
}

/** Says how to make room for a network's MTU. The `mtu` of a node overrides that of the underlay. */
function mtuRemedy(lab: Lab, { mtu = 0, secure = false }: Lab["networks"][number], report: MistakeReport): string {
  const overhead = vxlanOverhead(nodeRecord(lab, lab.hosts[0]!), secure)
  const smaller = `write \`mtu: ${Math.min(...lab.hosts.map((host) => host.mtu)) - overhead}\``
  const needed = mtu + overhead
  if (needed > MTU_MAX_BYTES) return `${smaller}; underlay.mtu is at most ${MTU_MAX_BYTES}`
  const narrow = lab.hosts.filter((host) => host.mtu < needed)
  const keys = narrow.map(({ name }) => (report.text(["nodes", name, "mtu"]) ? `nodes.${name}.mtu` : "underlay.mtu"))
  return `set ${[...new Set(keys)].join(" and ")} to ${needed}, or ${smaller}`
}

function refusalOf(check: () => void): OvlError | null {
  try {
    check()
    return null
  } catch (error) {
    if (error instanceof OvlError) return error
    throw error
  }
}

function checkQuotas({ tenants = [], networks, workloads }: Lab, report: MistakeReport): void {
  for (const { name, maxNetworks, maxEndpoints } of tenants) {
    const own = networks.filter((network) => tenantIn(network.name, tenants) === name)
    const endpoints = workloads.flatMap((workload) => (workload.tenant === name ? workload.networks : []))
    if (own.length > (maxNetworks ?? Infinity))
      report.add(["tenants", name, "max-networks"], `the file has ${own.length} networks of this tenant`)
    if (endpoints.length > (maxEndpoints ?? Infinity))
      report.add(["tenants", name, "max-endpoints"], `the file has ${endpoints.length} endpoints of this tenant`)
  }
}

function whyNotPublished(mapping: PortMapping, host: LabHost, workload: LabWorkload, lab: Lab): string | null {
  const { address } = mapping
  const own = bareIp(host.address)
  const sharedAddresses = ["::", "::1", bareIp(EGRESS_BRIDGE_ADDRESS)]
  if (address !== null && address !== own && !sharedAddresses.includes(address) && !address.startsWith("127."))
    return `not an address of ${host.name}: use ${own}, or leave the address out`
  const subnets = lab.networks.flatMap(({ name, subnets = [] }) => (workload.networks.includes(name) ? subnets : []))
  if (isIpv6Only(mapping) && !subnets.some(({ subnet }) => familyOf(subnet) === 6))
    return "the workload is on no network with an IPv6 subnet"
  const daemonPorts = [API_PORT, ...(host.role === "server" ? [`${portOf(host)}:${portOf(host)}`] : [])]
  const isTaken = daemonPorts.some((text) => tryOr(false, () => mappingsOverlap(parsePortMapping(text), mapping)))
  return isTaken ? `the daemon of ${host.name} has this port: choose another` : null
}
