import { hostTable } from "../../kernel/firewall/host-table.ts"
import { restoreText } from "../../kernel/firewall/installed-rules.ts"
import { isMappable, mapName } from "../../kernel/firewall/port-map.ts"
import { wantedTables } from "../../kernel/firewall/rules.ts"
import { bareIp } from "../../model/addresses/ip.ts"
import type { Catalog } from "../../model/catalog.ts"
import { type FirewallState, portsOfFamily } from "../../model/kernel/firewall.ts"
import type { HostFacts } from "../../model/kernel/observed.ts"
import { renderOperation } from "../../model/kernel/operation.ts"
import { desiredEgress, publishedPorts } from "../../overlay/desired-egress.ts"
import { desiredFirewall } from "../../overlay/desired-rules.ts"
import { desiredNetwork, localNetworkIds } from "../../overlay/desired-network.ts"
import { planEgress } from "../../overlay/plan-egress.ts"
import { planNetwork } from "../../overlay/plan-network.ts"
import { tableCommands } from "../sites/router-table.ts"
import type { LabHost, Topology } from "../topology.ts"
import { HOST_LINK } from "../underlay/desired.ts"
import { catalogOf, EGRESS_BRIDGE_ADDRESS, idOf, predictRecords } from "../cluster/predicted-catalog.ts"

/** Commands by host, in the order in which its daemon would apply them. */
export function previewKernelCommands(topology: Topology): Map<string, string[]> {
  const catalog = catalogOf(predictRecords(topology))
  return new Map(topology.hosts.map((host) => [host.name, linesOf(topology, catalog, host)]))
}

function linesOf(topology: Topology, catalog: Catalog, host: LabHost): string[] {
  const view = { nodeId: idOf("node", `${topology.name} ${host.name}`) }
  const facts = factsOf(topology, host)
  const egress = desiredEgress(catalog, view, EGRESS_BRIDGE_ADDRESS, facts)
  const ids = [...localNetworkIds(catalog, view)]
  const firewall = desiredFirewall(catalog, ids.length > 0, egress, facts, publishedPorts(catalog, view.nodeId))
  const workloads = topology.workloads.filter((workload) => workload.host === host.name)
  return [
    ...iptablesLines(restoreText(wantedTables(firewall, 4, false, true))),
    ...nftLines(firewall),
    ...workloads.flatMap(({ name }) => [`ip netns add ovl-${name}`, `ip -n ovl-${name} link set lo up`]),
    ...ids.flatMap((id) => planNetwork(desiredNetwork(catalog, view, id), null)).map(renderOperation),
    ...planEgress(egress, null, facts).map(renderOperation),
  ]
}

function factsOf(topology: Topology, { address, mtu }: LabHost): HostFacts {
  const via = bareIp(topology.outside.underlay)
  return {
    links: [{ name: HOST_LINK, mtu, up: true }],
    addresses: [{ device: HOST_LINK, address }],
    routes: [{ dst: "default", via, device: HOST_LINK }],
    forwarding: false,
    forwardingDevices: [],
    switchedDevices: [],
  }
}

/** The table `inet ovl`, with an element for each published port. */
function nftLines(firewall: FirewallState): string[] {
  if (firewall.egress === null) return []
  const ports = portsOfFamily(firewall.egress.published.filter(isMappable), 4)
  const elements = ports.flatMap(({ address, protocol, hostPort, to, port, count }) =>
    Array.from({ length: count }, (_, at) => {
      const key = [...(address === null ? [] : [address]), protocol, hostPort + at].join(" . ")
      return `'add element inet ovl ${mapName(4, address !== null)} { ${key} : ${to} . ${port + at} }'`
    }),
  )
  return [...tableCommands(hostTable(firewall, true)), ...elements].map((words) => `nft ${words}`)
}

/** Converts the input of `iptables-restore` to `iptables` commands. */
function iptablesLines(text: string): string[] {
  let table = "filter"
  return text.split("\n").flatMap((line) => {
    if (line.startsWith("*")) table = line.slice(1)
    else if (line.startsWith(":")) return [`iptables -t ${table} -N ${line.slice(1).split(" ")[0]}`]
    else if (line.startsWith("-")) return [`iptables -t ${table} ${line}`]
    return []
  })
}
