/** Builds the `View` from the page's copy of the cluster, and from what has to be asked for again and again. */
import { useMemo } from "hono/jsx/dom"
import type { WorkloadList } from "../../model/workload-task.ts"
import type { ClusterActivity } from "./activity.ts"
import { linkTo, navigate, param } from "./address.ts"
import { request } from "./api.ts"
import { causesOf, type Report } from "./causes.ts"
import type { Cluster, View } from "./cluster.ts"
import { networkHues } from "./map-model.ts"
import { usePolled } from "./polled.ts"
import { RegistryReader } from "./registry.ts"
import { linkToDetails, parseSelection } from "./selection.ts"
import { membershipsOf, servicesOf } from "./service-model.ts"

/** A list of the workloads asks every node, so a large cluster is asked less often. */
const WORKLOADS_PAUSE_MIN_MS = 2_000
const WORKLOADS_PAUSE_PER_NODE_MS = 50

export function useView({
  cluster,
  activity,
  changes,
  draw,
}: Pick<View, "cluster" | "activity" | "changes" | "draw">): View {
  const { tenant, nodes, networks } = cluster
  const pauseMs = Math.max(WORKLOADS_PAUSE_MIN_MS, nodes.length * WORKLOADS_PAUSE_PER_NODE_MS)
  const list = () => request<WorkloadList>("GET", "/api/v1/cluster-workloads")
  const workloads = useStable(usePolled(list, [changes, pauseMs], pauseMs))
  const reader = useMemo(() => new RegistryReader(), [])
  const registry = useStable(usePolled(() => reader.read(tenant), []))
  const services = useMemo(() => servicesOf(cluster.services, registry.value), [cluster.services, registry.value])
  const endpoints = useMemo(() => networks.flatMap((network) => network.endpoints), [networks])
  const reports = reportsOf(cluster, activity)
  return {
    ...{ cluster, activity, changes, draw, workloads, registry, services },
    memberships: useMemo(() => membershipsOf(services), [services]),
    causes: causesOf({ tenant, reports, nodes, services, endpoints, workloads: workloads.value?.workloads ?? [] }),
    hues: useMemo(() => networkHues(networks), [networks]),
    selection: parseSelection(param("open")),
    select: (chosen) => navigate(linkToDetails(chosen)),
    follow: (from, to = "") => navigate(linkTo("trace", { from, to })),
  }
}

/** Keeps the object while the answers are equal, so that nothing is computed from it again. */
function useStable<Value, Failure>([loaded, failure]: [Value, Failure]): { value: Value; failure: Failure } {
  const text = useMemo(() => JSON.stringify(loaded), [loaded])
  return { value: useMemo(() => loaded, [text]), failure }
}

/** The page's own node reports the problems of the cluster too. */
function reportsOf({ status }: Cluster, activity: ClusterActivity): Report[] {
  const others = [...activity.hosts].filter(([host]) => host !== status.node.name)
  return [[status.node.name, status] as const, ...others].flatMap(([host, { problems }]) =>
    problems.map((problem) => ({ host, problem })),
  )
}
