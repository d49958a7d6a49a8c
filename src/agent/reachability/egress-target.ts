/** Resolves the domain name that a ping or a trace has as its destination, and asks what closed egress does with it. */
import { OvlError } from "../../base/errors.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import type { EgressQuestion } from "../../model/diagnostics/egress.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { foldName } from "../../model/names.ts"
import { hostNameOf, selectorOfName } from "../../model/rules/dns-selector.ts"
import { type CalledPort, refusalOfName } from "../../model/rules/egress-verdict.ts"
import { closingNetworks, recordingNetworks } from "../../model/rules/egress.ts"
import type { Verdict } from "../../model/rules/verdict.ts"
import { isDnsSelector } from "../../model/services/selector.ts"
import { REQUEST_TIMEOUT_MS } from "../requests/node-requests.ts"
import { LOOK_UP_WAIT_MS } from "./limits.ts"
import { endpointsNamed, type PairRequest } from "./ping-pairs.ts"
import type { RouteContext } from "./workload-routes.ts"
import { OwnNames } from "../../dns/own-names.ts"
import { nameView } from "../../model/dns/view.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import { isBehindNamespace } from "../../model/endpoints/endpoint-kind.ts"
import type { NameRecord } from "../../model/dns/name.ts"

export type NamedTarget = { source: EndpointRecord; name: string } & ({ address: string } | { refusal: Verdict })

/**
 * Has the source look the destination up. Resolves to null if the destination is not a name outside the cluster.
 * Errors: name_unresolved (not found), selector_invalid (usage).
 */
export async function namedTarget(
  { clusterState, requests }: RouteContext,
  { from, to, family }: PairRequest,
  called: CalledPort,
): Promise<NamedTarget | null> {
  const [source] = endpointsNamed(clusterState, from)
  const name = source && outsideNameOf(clusterState, source, to)
  if (!name) return null
  // The daemon cannot look a name up for a guest or a WireGuard client, but a record's addresses are known here.
  const record = isBehindNamespace(source) ? ownNameOf(clusterState, source, name) : undefined
  const addresses = (record && nameView(clusterState, record).addresses) ?? []
  const [address] = (family ? [family] : [4, 6]).flatMap((each) => addresses.filter((ip) => familyOf(ip) === each))
  if (address) return { source, name, address }
  const task = { endpointId: source.id, name, family }
  const timeoutMs = REQUEST_TIMEOUT_MS + 2 * LOOK_UP_WAIT_MS
  const result = (await requests.call([source.nodeId], "lookUp", task, { timeoutMs })).get(source.nodeId)!
  const answer = "answer" in result ? result.answer : { why: `its node has not answered: ${result.failure}` }
  if ("address" in answer) return { source, name, address: answer.address }
  const refusal = refusalOfName(clusterState, workloadOf(clusterState, source), name, called)
  if (refusal) return { source, name, refusal }
  throw new OvlError("name_unresolved", `${from} gets no address for ${name}: ${answer.why}`, {
    hint: `check the name and \`ovl status\` on ${clusterState.nameOf("nodes", source.nodeId)}, or give an address`,
  })
}

/**
 * Returns the domain name that `to` stands for, or null. Without `dns:`, a name counts only if a record or zone covers
 * it, or the workload's egress is closed or recorded. Otherwise it stays an unknown endpoint, which scripts may rely on.
 */
function outsideNameOf(clusterState: ClusterState, source: EndpointRecord, to: string): string | null {
  if (isDnsSelector(to)) return hostNameOf(to)
  const isOwn = selectorOfName(to) !== null && ownNameOf(clusterState, source, foldName(to)) !== undefined
  if (isOwn && clusterState.endpointsNamed(to).length === 0) return foldName(to)
  const selector = to.includes(".") ? selectorOfName(to) : null
  if (!selector || recordingNetworks(clusterState, workloadOf(clusterState, source)).length === 0) return null
  const isOfNetwork = ({ networkId }: EndpointRecord) =>
    foldName(to.slice(to.indexOf(".") + 1)) === foldName(clusterState.nameOf("networks", networkId))
  const isInCluster = clusterState.endpointsNamed(to).length > 0 || workloadOf(clusterState, source).some(isOfNetwork)
  return isInCluster ? null : hostNameOf(selector)
}

/**
 * Asks the source's node for the verdict on a connection, since only that node has the workload's routes and answered
 * names. Resolves to undefined if closed egress does not apply, or the node does not answer.
 */
export async function egressVerdict(
  { clusterState, requests }: RouteContext,
  source: EndpointRecord,
  connection: Omit<EgressQuestion, "endpointId">,
): Promise<Verdict | undefined> {
  if (closingNetworks(clusterState, workloadOf(clusterState, source)).length === 0) return undefined
  const results = await requests.call([source.nodeId], "judgeEgress", { ...connection, endpointId: source.id })
  const result = results.get(source.nodeId)!
  return "answer" in result ? (result.answer ?? undefined) : undefined
}

function ownNameOf(clusterState: ClusterState, source: EndpointRecord, name: string): NameRecord | undefined {
  const networks = workloadOf(clusterState, source).flatMap(
    ({ networkId }) => clusterState.networks.get(networkId) ?? [],
  )
  const ownNames = new OwnNames(clusterState)
  const client = { workload: source.workload, networks }
  return ownNames.exactRecord(client, name) ?? ownNames.covering(client, name)
}

function workloadOf(clusterState: ClusterState, { nodeId, workload, tenant }: EndpointRecord): EndpointRecord[] {
  return clusterState.endpointsOfWorkloadOn(nodeId, workload, tenant)
}
