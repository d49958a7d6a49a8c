/** A node's answers to the questions of pings and traces about the egress of its own workloads. */
import { queryFor, RCODE, responseCode, TYPE, writeUpstreamQuery } from "../../dns/message.ts"
import type { Family } from "../../model/addresses/ip.ts"
import type { EgressQuestion, LookUpResult, LookUpTask } from "../../model/diagnostics/egress.ts"
import { isBehindNamespace, managedNamespace, nounBehindNamespace } from "../../model/endpoints/endpoint-kind.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { gatewaysOf } from "../../model/networks/network.ts"
import { verdictOnEgress } from "../../model/rules/egress-verdict.ts"
import type { Verdict } from "../../model/rules/verdict.ts"
import { FAMILIES } from "../../packets/fields.ts"
import type { AgentContext } from "../components.ts"
import { unfilteredInterfaces } from "../dataplane/containers/unfiltered-interfaces.ts"
import type { DataPlane } from "../dataplane/dataplane.ts"
import { askResolver } from "../dns/host-resolvers.ts"
import { awaitAnswer } from "../observations/probe-timeout.ts"
import { LOOK_UP_WAIT_MS } from "./limits.ts"
import { answeredAddresses } from "../../dns/response.ts"
import { DNS_PORT } from "../../model/dns/queries.ts"

type Host = Pick<AgentContext, "nodeId" | "clusterState" | "kernel" | "clock"> & { dataplane: Pick<DataPlane, "edge"> }

/** Each query has a connected socket of its own on the workload's link, so its id need not vary. */
const QUERY_ID = 1
/** The query has EDNS, so that an answer with a long chain of CNAMEs is not truncated. */
const EDNS = { udpBytes: 1_232, version: 0, dnssecOk: false }

/** Judges a connection. Returns null if the workload's egress is open, or its routes do not lead to the filter. */
export function judgeEgress(host: Host, { endpointId, name, ...connection }: EgressQuestion): Verdict | null {
  const { edge } = host.dataplane
  const endpoints = endpointsBeside(host, endpointId)
  const netns = endpoints.map(managedNamespace).find(Boolean)
  const workload = edge.workloadOf(endpointId)
  if (!netns || !workload) return null
  const device = host.kernel.diagnostics.route(netns, connection.address, null)?.device
  if (!device || device === "lo" || endpoints.some(({ ifname }) => ifname === device)) return null
  if (unfilteredInterfaces(host.kernel, netns, endpoints).some((each) => each.name === device)) return null
  const answers = [...edge.answered(workload)].filter(({ address }) => address === connection.address)
  const names = [...(name ? [name] : []), ...answers.map((answer) => answer.name)]
  return verdictOnEgress(host.clusterState, endpoints, { ...connection, names }, edge.onLink)
}

/** Looks a name up from inside a workload, so that the answer opens its egress as that of its own query would. */
export async function lookUp(host: Host, { endpointId, name, family }: LookUpTask): Promise<LookUpResult> {
  const endpoints = endpointsBeside(host, endpointId)
  const netns = endpoints.map(managedNamespace).find(Boolean)
  if (!netns) return { why: "the workload is not running" }
  const hidden = endpoints.find(isBehindNamespace)
  if (hidden) return { why: `the daemon cannot look up a name for a ${nounBehindNamespace(hidden)}` }
  const networks = endpoints.flatMap(({ networkId }) => host.clusterState.networks.get(networkId) ?? [])
  const [gateway] = networks.sort((a, b) => Number(a.internal) - Number(b.internal)).flatMap(gatewaysOf)
  if (!gateway) return { why: "none of its networks has a name server" }
  for (const each of family ? [family] : FAMILIES) {
    const result = await ask(host, { netns, gateway }, name, each)
    if (result) return result
  }
  return { why: `the name has no ${family ? `IPv${family} ` : ""}address` }
}

/** Sends one query. Resolves to null if the name exists, and has no address of the family. */
async function ask(
  { clock }: Host,
  { netns, gateway }: { netns: string; gateway: string },
  name: string,
  family: Family,
): Promise<LookUpResult | null> {
  const query = queryFor(name, family === 4 ? TYPE.A : TYPE.AAAA)
  if (!query) return { why: "the name is malformed" }
  const { promise, resolve } = Promise.withResolvers<Uint8Array | null>()
  const server = { hostname: gateway, port: DNS_PORT, from: { netns } }
  const cancel = askResolver(server, writeUpstreamQuery({ ...query, edns: EDNS }, QUERY_ID), "udp", resolve)
  const answer = await awaitAnswer(clock, LOOK_UP_WAIT_MS, promise).finally(cancel)
  if (!answer) return { why: `its name server ${gateway} does not answer` }
  const rcode = responseCode(query, QUERY_ID, answer)
  if (rcode === RCODE.nameError) return { why: "the name does not exist" }
  if (rcode !== RCODE.ok) return { why: `its name server ${gateway} cannot resolve the name` }
  const [address] = answeredAddresses(query, answer)
  return address ? { address } : null
}

/** Returns all endpoints of the workload that has this endpoint, or none if the endpoint is not on this node. */
function endpointsBeside({ clusterState, nodeId }: Host, endpointId: string): EndpointRecord[] {
  const endpoint = clusterState.endpoints.get(endpointId)
  return endpoint?.nodeId === nodeId
    ? clusterState.endpointsOfWorkloadOn(nodeId, endpoint.workload, endpoint.tenant)
    : []
}
