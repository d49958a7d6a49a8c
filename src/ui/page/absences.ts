/** Collects what the nodes know of workloads that do not serve. */
import type { Absence } from "../../model/diagnostics/absence.ts"
import type { EndpointView } from "../../model/endpoints/endpoint.ts"
import type { NetworkView } from "../../model/networks/network.ts"
import type { NodeView } from "../../model/nodes/node.ts"
import type { WorkloadView } from "../../model/workloads/workload.ts"
import type { ClusterActivity } from "./activity.ts"

export type NodeAbsence = Absence & { node: string }

/** `paused` is set for a paused container. */
export type ShownEndpoint = EndpointView & { paused?: boolean }

/** A workload that has ended by itself is a finished job or has crashed, and does not count as stopped. */
export function absencesOf({ hosts }: ClusterActivity, workloads: readonly WorkloadView[]): NodeAbsence[] {
  const stopped = workloads.filter(({ stopped, status }) => stopped && status === "exited")
  return [
    ...stopped.map(({ name, node, networks: [network = ""] }) => ({ state: "stopped" as const, name, node, network })),
    ...[...hosts].flatMap(([node, { absences = [] }]) => absences.map((each) => ({ ...each, node }))),
  ]
}

/** Returns `NAME on NODE` for each workload in this state. */
export function namesIn(state: Absence["state"], absences: readonly NodeAbsence[]): string[] {
  return [...new Set(absences.filter((each) => each.state === state).map(({ name, node }) => `${name} on ${node}`))]
}

/** Returns the nodes of unknown state and the paused containers, in the form that `withStates` takes. */
export function doubtsOf(nodes: readonly NodeView[], absences: readonly NodeAbsence[]): string[] {
  return [...nodes.flatMap(({ name, unverified }) => (unverified ? name : [])), ...namesIn("paused", absences)]
}

/** Marks the endpoints that are paused, or are on a node of unknown state. */
export function withStates(networks: NetworkView[], doubts: readonly string[]): NetworkView[] {
  const marked = (endpoint: EndpointView): ShownEndpoint => ({
    ...endpoint,
    unverified: doubts.includes(endpoint.node),
    paused: doubts.includes(`${workloadName(endpoint)} on ${endpoint.node}`),
  })
  return doubts.length > 0 ? networks.map((each) => ({ ...each, endpoints: each.endpoints.map(marked) })) : networks
}

export function workloadName({ name, workload }: EndpointView): string {
  return workload ?? name
}
