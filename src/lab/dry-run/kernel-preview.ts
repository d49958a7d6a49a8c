import { hostTable, hostChains } from "../../kernel/firewall/host-table.ts"
import { restoreText } from "../../kernel/firewall/installed-rules.ts"
import { isMappable, mapName } from "../../kernel/firewall/port-map.ts"
import { wantedTables } from "../../kernel/firewall/rules.ts"
import { bareIp, familyOf } from "../../model/addresses/ip.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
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
import { clusterStateOf, EGRESS_BRIDGE_ADDRESS, idOf, predictRecords } from "../cluster/predicted-cluster-state.ts"

/** Returns, for each host, the commands that its daemon would apply to the kernel, in order. */
export function previewKernelCommands(topology: Topology): Map<string, string[]> {
  const clusterState = clusterStateOf(predictRecords(topology))
  return new Map(topology.hosts.map((host) => [host.name, linesOf(topology, clusterState, host)]))
}

function linesOf(topology: Topology, clusterState: ClusterState, host: LabHost): string[] {
  const view = { nodeId: idOf("node", `${topology.name} ${host.name}`) }
  const facts = factsOf(topology, host)
  const egress = desiredEgress(clusterState, view, EGRESS_BRIDGE_ADDRESS, facts)
  const ids = [...localNetworkIds(clusterState, view)]
  const firewall = desiredFirewall(
    clusterState,
    ids.length > 0,
    egress,
    facts,
    publishedPorts(clusterState, view.nodeId),
  )
  const workloads = topology.workloads.filter((workload) => workload.host === host.name)
  return [
    ...iptablesLines(restoreText(wantedTables(firewall, 4, false, true))),
    ...nftLines(firewall),
    ...workloads.flatMap(({ name }) => [`ip netns add ovl-${name}`, `ip -n ovl-${name} link set lo up`]),
    ...ids.flatMap((id) => planNetwork(desiredNetwork(clusterState, view, id), null)).map(renderOperation),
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

/** Returns the `nft` commands that create the table `inet ovl`, with a map element for each published port. */
function nftLines(firewall: FirewallState): string[] {
  const ports = portsOfFamily(firewall.egress?.published.filter(isMappable) ?? [], 4)
  const elements = ports.flatMap(({ address, protocol, hostPort, to, port, count }) =>
    Array.from({ length: count }, (_, at) => {
      const key = [...(address === null ? [] : [address]), protocol, hostPort + at].join(" . ")
      return `'add element inet ovl ${mapName(4, address !== null)} { ${key} : ${to} . ${port + at} }'`
    }),
  )
  const nodes = firewall.vxlan?.members.map((node) => `'add element inet ovl nodes${familyOf(node)} { ${node} }'`) ?? []
  const table = hostTable(firewall, true)
  if (table.chains.length === 0) return []
  return [...tableCommands(table, hostChains(firewall)), ...nodes, ...elements].map((words) => `nft ${words}`)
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
