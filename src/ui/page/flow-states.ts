/** Judges recorded flows by the present state of their ends, of the rules and of a lab, and by their last answer. */
import { bareIp, parseIp, parseSubnet, whyNotAssignable } from "../../model/addresses/ip.ts"
import type { FlowReport, FlowView } from "../../model/flows/flow.ts"
import { TRYING_MS } from "../../model/flows/text.ts"
import { foldName } from "../../model/name-rule.ts"
import { stemOf } from "../../model/endpoints/workload-names.ts"
import type { NetworkView } from "../../model/networks/network.ts"
import { CONSUL_SELECTOR } from "../../model/services/selector.ts"
import type { WorkloadView } from "../../model/workloads/workload.ts"
import type { LabFacts } from "../lab-facts.ts"
import { type NodeAbsence, type ShownEndpoint, workloadName } from "./absences.ts"
import { faultsBetween } from "./lab-faults.ts"
import type { Service } from "./service-model.ts"

/** The fault of a flow whose ends seem well, while its server accepts no connection. */
export const NO_ANSWER = "no answer"

/** The present state of the services and workloads at which flows end. */
interface Servers {
  cluster: { lab: LabFacts | null }
  services: readonly Service[]
  absences: readonly NodeAbsence[]
  workloadOf(endpoint: ShownEndpoint): WorkloadView | undefined
}

export interface ShownFlow extends FlowView {
  /** Why the connections fail, such as `db is stopped`. */
  fault?: string | undefined
  /** True if an end has left the network or has not answered, and no client tries any more. */
  hasEnded?: boolean
  /** The ends that have left the network, with `stopped` or `removed`. */
  gone?: Record<string, string>
}

/** The looks of a flow's line, the most important first. */
export const LOOKS = ["refused", "failing", "allowed", "ended"] as const
export type Look = (typeof LOOKS)[number]

export function lookOf(flow: ShownFlow): Look {
  return flow.fault ? "failing" : flow.hasEnded ? "ended" : flow.refusedNow ? "refused" : "allowed"
}

/** Whether pictures have a line for the flow. */
export function hasLine(flow: ShownFlow): boolean {
  const look = lookOf(flow)
  return (
    look === "refused" ||
    look === "failing" ||
    (flow.verdict === "allowed" && !(flow.hasEnded && flow.toKind === "address"))
  )
}

/** Returns the flows of each network that has a report, by the network's name. */
export function flowsByNetwork(
  reports: readonly FlowReport[],
  networks: readonly NetworkView[],
  view: Servers,
): Map<string, ShownFlow[]> {
  return new Map(
    reports.flatMap((report) => {
      const network = networks.find(({ name }) => name === report.network)
      return network ? [[network.name, shownFlows(report, network, view)] as const] : []
    }),
  )
}

/** Returns the flows within a network. A former workload's address gets its name back. */
export function shownFlows(
  { flows, absent = [] }: FlowReport,
  network: NetworkView,
  { cluster, services, workloadOf, absences }: Servers,
  now = Date.now(),
): ShownFlow[] {
  const endpoints = new Map<string, ShownEndpoint>(network.endpoints.map((each) => [workloadName(each), each]))
  const running = new Set([...endpoints].map(([workload, { aliases }]) => stemOf({ workload, aliases })))
  const own = services.filter((service) => service.own?.network === network.name)
  const addresses = network.endpoints.flatMap(({ ip, ip6 }) => [ip, ip6].flatMap((each) => (each ? bareIp(each) : [])))
  const taken = new Set([...addresses, ...own.flatMap((service) => service.addresses)])
  // The report can be older than the list of endpoints, and name a workload that has returned.
  const byName = new Map(absent.filter(({ name }) => !endpoints.has(name)).map((each) => [each.name, each]))
  const byAddress = new Map(absent.flatMap((each) => each.addresses.map((address) => [address, each])))
  const isForWorkloads = (address: string) =>
    !network.allowSpoof &&
    !network.routers &&
    network.subnets.some(
      ({ subnet, gateway }) => address !== gateway && !whyNotAssignable(parseSubnet(subnet), parseIp(address)!),
    )

  const cuts = cluster.lab?.faults.filter(({ isCut, inForce }) => isCut && inForce) ?? []
  const missed = new Set(absences.map(({ network, client, name }) => `${network} ${client} ${name}`))

  const judged = (flow: FlowView): ShownFlow => {
    const { to, toKind } = flow
    const isRecent = now - Date.parse(flow.last) < TRYING_MS
    const byAnswer = () =>
      !flow.unanswered || flow.refusedNow
        ? flow
        : { ...flow, ...(isRecent ? { fault: NO_ANSWER } : { hasEnded: true }) }
    if (toKind === "service") {
      const state = own.find((service) => service.own!.name === to)?.state
      if (state === "down") return { ...flow, fault: `no member of ${to} serves` }
      return state || to === CONSUL_SELECTOR ? byAnswer() : { ...flow, hasEnded: true }
    }
    if (toKind === "address" && taken.has(to)) return { ...flow, hasEnded: true }
    // A flow to an address was recorded after the workload had gone.
    const isTrying = toKind === "address" && isRecent
    const server = (toKind === "address" ? byAddress : byName).get(to)
    if (server) {
      const { name, aliases, stopped } = server
      const state = stopped ? "stopped" : "removed"
      // A deploy leaves the former container stopped, and a replica or a successor takes its connections.
      const wasInUse = isRecent && stopped && !running.has(stemOf({ workload: name }))
      const isLookedUp = [name, ...aliases].some((each) => missed.has(`${network.name} ${flow.from} ${foldName(each)}`))
      const isMissed = isTrying || wasInUse || isLookedUp
      const outcome = isMissed ? { fault: `${name} is ${state}` } : { hasEnded: true }
      return {
        ...flow,
        to: name,
        toKind: "workload",
        ...(to !== name && { address: to }),
        gone: { [name]: state },
        ...outcome,
      }
    }
    if (toKind === "address" && isForWorkloads(to))
      return isTrying ? { ...flow, fault: `no workload has ${to}` } : { ...flow, hasEnded: true }
    const endpoint = endpoints.get(to)
    if (endpoint?.nodeFailed) return { ...flow, fault: `node ${endpoint.node} has failed` }
    if (endpoint && (endpoint.paused || workloadOf(endpoint)?.paused)) return { ...flow, fault: `${to} is paused` }
    const ends = [endpoints.get(flow.from), endpoint].flatMap((each) => each ?? [])
    return faultsBetween(ends, cuts).length > 0 ? { ...flow, fault: "a fault of the lab cuts it" } : byAnswer()
  }

  return flows.map(judged).map((flow) => {
    const client = byName.get(flow.from)
    if (!client) return flow
    const gone = { ...flow.gone, [client.name]: client.stopped ? "stopped" : "removed" }
    return { ...flow, gone, fault: undefined, hasEnded: true }
  })
}
