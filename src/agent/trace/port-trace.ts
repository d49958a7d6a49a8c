/**
 * Traces a node's port that no workload publishes. If a service publishes the port, that node and the nodes of the
 * service's members watch the packets of the ordinary trace. Their hops are inserted between the trace's outward and
 * return hops.
 */
import { randomHex } from "../../base/random.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import { REQUEST_NODES_MAX } from "../../model/diagnostics/requests.ts"
import { type PortReport, type PortTask, withoutHostDetails } from "../../model/diagnostics/trace.ts"
import { mappingsOverlap, type PortMapping } from "../../model/ports/port-mapping.ts"
import { servicesOn } from "../../model/services/ports.ts"
import { membersOf } from "../../model/services/members.ts"
import type { ServiceRecord } from "../../model/services/service.ts"
import { familiesOf } from "../../overlay/services/ports.ts"
import { type Path, type PortFacts, throughPort } from "./port-hops.ts"
import type { TracePlan } from "./trace-plan.ts"
import type { RunContext } from "./trace-run.ts"

/**
 * Traces a connection to a node's port. `plan` must have `host` and `ports`. `follow` runs the ordinary trace of the
 * plan with `context.flow`, and its errors are passed on.
 */
export async function traceHostPort(context: RunContext, plan: TracePlan, follow: () => Promise<Path>): Promise<Path> {
  const { clusterState, flow, random } = context
  const entry = plan.host!
  const { protocol, called: port } = plan.ports!
  const service = servicesOn(clusterState, entry).find((each) => publishes(each, plan))
  if (!service) return withoutPublisher(clusterState, plan, await follow())
  const ids = { networkId: service.networkId, serviceId: service.id, entryId: entry.id }
  const task = { token: flow + randomHex(random, 8), ...ids, address: plan.to, protocol, port }
  const members = membersOf(clusterState, service, context.findings)
  const usable = members.filter(({ health, isTried }) => health !== "critical" || isTried)
  const nodeIds = new Set([entry.id, ...[...usable, ...members].map(({ endpoint }) => endpoint.nodeId)])
  const finish = await watch(context, [...nodeIds].slice(0, REQUEST_NODES_MAX), task)
  const reports: PortFacts["reports"] = new Map()
  const outer = await follow().finally(() => finish(reports))
  if (outer.hops.at(-1)?.code === "rule_missing") return outer
  return throughPort({ clusterState, service, members, task, sourceNodeId: plan.source.nodeId, outer, reports })
}

/**
 * Makes the nodes watch the port. Returns a function that ends the watch and collects each node's report or failure.
 */
async function watch({ requests, hidesHosts }: RunContext, nodeIds: string[], task: PortTask) {
  const started = await requests.call(nodeIds, "watchPort", task)
  const watching = nodeIds.filter((id) => "answer" in started.get(id)!)
  const shown = (answer: PortReport[]) => (hidesHosts ? withoutHostDetails(answer) : answer)[0] ?? "its watch has ended"
  return async (reports: PortFacts["reports"]) => {
    for (const [id, result] of started) if ("failure" in result) reports.set(id, result.failure)
    for (const [id, result] of await requests.call(watching, "finishPort", task.token))
      reports.set(id, "failure" in result ? result.failure : shown(result.answer))
  }
}

function publishes(service: ServiceRecord, { to, ports }: TracePlan): boolean {
  const called = { protocol: ports!.protocol, address: to, hostPort: ports!.called, count: 1 }
  return service.publish.some(
    (each) => mappingsOverlap(each, called) && familiesOf(service, each).includes(familyOf(to)),
  )
}

/**
 * Adds to the last hop that nothing publishes the port, if the packet was refused or lost at the host. Other paths stay
 * unchanged, because a program of the host may listen on the port.
 */
function withoutPublisher(clusterState: ClusterState, plan: TracePlan, path: Path): Path {
  const last = path.hops.at(-1)!
  const isAtHost = last.at === "outside" || (plan.isOwnHost && last.at === "firewall")
  if (last.ok || !isAtHost) return path
  const { protocol, called } = plan.ports!
  const missing = `no workload or service of ovl publishes ${called}/${protocol} at this address of ${plan.host!.name}`
  const needsChain = last.code === "rule_missing" && plan.source.egress !== null
  const chain = needsChain ? ["for a program of the host, the chain OVL-USER must accept the packet too"] : []
  const detail = [last.detail, missing, ...chain, ...otherPublishers(clusterState, plan).slice(0, 1)].join("; ")
  return { ...path, hops: path.hops.with(-1, { ...last, detail }) }
}

/** Describes who publishes the same port number on another node, at another address, or in the other protocol. */
function otherPublishers(clusterState: ClusterState, { ports }: TracePlan): string[] {
  const { called } = ports!
  const describe = (publisher: string, mappings: readonly PortMapping[] = [], where = "") =>
    mappings
      .filter(({ hostPort, count }) => hostPort <= called && called < hostPort + count)
      .map(
        ({ protocol, address }) =>
          `${publisher} publishes ${called}/${protocol}${address ? ` at ${address}` : ""}${where}`,
      )
  return [
    ...clusterState.endpoints
      .values()
      .flatMap(({ workload, ports, nodeId }) =>
        describe(workload, ports, ` on ${clusterState.nameOf("nodes", nodeId)}`),
      ),
    ...clusterState.publishedServices.values().flatMap(({ name, publish }) => describe(`service ${name}`, publish)),
  ]
}
