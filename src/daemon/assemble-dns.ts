/** Creates the name servers of this node's networks, and the parts that they ask. */
import type { AgentContext } from "../agent/components.ts"
import type { DataPlane } from "../agent/dataplane/dataplane.ts"
import { EgressLookups } from "../agent/dns/egress-lookups.ts"
import { ForwardedZones } from "../agent/dns/forwarded-zones.ts"
import { askResolver, HostResolvers } from "../agent/dns/host-resolvers.ts"
import { LearntAddresses } from "../agent/dns/learnt-addresses.ts"
import type { NameProbeTools } from "../agent/dns/name-probe.ts"
import { NameServers } from "../agent/dns/name-servers.ts"
import { OutsideNames } from "../agent/dns/outside-names.ts"
import { askZoneServer } from "../agent/dns/zone-sockets.ts"
import type { PendingRules } from "../agent/cluster-state/pending-rules.ts"
import type { StateFiles } from "../agent/host/state-file.ts"
import type { CauseSearch } from "../agent/observations/cause-search.ts"
import { tryOr } from "../base/errors.ts"
import { HOST_NAMESPACE } from "../model/kernel/dataplane.ts"
import type { AgentOptions } from "./agent-options.ts"

interface Dependencies {
  options: Pick<AgentOptions, "listenForNames">
  stateFiles: StateFiles
  causes: CauseSearch
  dataplane: Pick<DataPlane, "edge" | "networks" | "presence">
  synced: Promise<void>
  pendingRules: PendingRules
  programsFind: NameProbeTools["programsFind"]
}

export type DnsParts = ReturnType<typeof assembleDns>

export function assembleDns(
  context: AgentContext,
  { options, stateFiles, causes, dataplane, synced, pendingRules, programsFind }: Dependencies,
) {
  const { nodeId, clusterState, kernel, clock } = context
  const { edge, networks, presence } = dataplane
  const upstreams = new HostResolvers(clock)
  const searchDomains = () => upstreams.searchDomains()
  const outsideNames = new OutsideNames({
    ...context,
    causes,
    upstreams,
    sourceFor: (to) => tryOr(null, () => kernel.diagnostics.route(HOST_NAMESPACE, to, null)?.source ?? null),
    nodeAddress: () => clusterState.nodes.get(nodeId)?.address,
  })
  const learntAddresses = new LearntAddresses({ ...context, stateFiles, edge })
  const egressLookups = new EgressLookups({ ...context, edge, learntAddresses, pendingRules, searchDomains })
  const zones = new ForwardedZones({
    ...context,
    ask: askZoneServer,
    hasNamespace: (endpoint) => presence.hasNamespace(endpoint),
  })
  const hasForeignTable = (netns: string) => tryOr(false, () => kernel.fastPath.foreignTable(netns) !== undefined)
  const servers = new NameServers({
    ...context,
    localNetworks: () => networks.ids(),
    listen: options.listenForNames,
    synced,
    upstreams,
    outsideNames,
    egressLookups,
    zones,
    probeTools: { ask: askResolver, hasForeignTable, programsFind, causes },
  })
  return { servers, outsideNames, zones, learntAddresses, egressLookups, searchDomains }
}
