/** @jsxImportSource hono/jsx/dom */
/** The view by workloads and links, on which a trace plays. */
import { useLayoutEffect, useMemo, useRef } from "hono/jsx/dom"
import type { Inside } from "../../../model/diagnostics/trace.ts"
import type { NetworkView } from "../../../model/networks/network.ts"
import type { RouteView } from "../../../model/routing/route.ts"
import { hasCrashed } from "../../../model/workloads/workload-status.ts"
import { linkTo, linkWith, useParam } from "../address.ts"
import { request } from "../api.ts"
import type { View } from "../cluster.ts"
import { statusOfWorkload } from "../endpoint-rows.ts"
import { FLOW_NETWORKS_MAX, loadFlows } from "../flow-reports.ts"
import { flowsByNetwork } from "../flow-states.ts"
import { Search } from "../form.tsx"
import { useState } from "../hooks.ts"
import { recordsFlows } from "../network-access.tsx"
import { NextStep } from "../next-step.tsx"
import { classes, countOf, DetailsLink, ErrorNote, Notes, Status, NameChoice } from "../parts.tsx"
import { PlaybackButtons, usePlayback } from "../playback.tsx"
import { usePolled } from "../polled.ts"
import { Remedy, TraceForm, type Traced, type Tracer, TraceWarnings, Verdict } from "../trace-form.tsx"
import { graphOf, partsOf } from "./graph.ts"
import { Expectations, Faults } from "./lab.tsx"
import { Part } from "./part.tsx"
import { type Step, stepsOf, stepText } from "./trace-steps.ts"
import { choose, type Workload, workloadsOf } from "./workloads.ts"
import type { Problem } from "../../../model/problem.ts"

const ENDED_MAX = 12

export function Topology({ view, tracer }: { view: View; tracer: Tracer }) {
  const { cluster } = view
  const { services, lab } = cluster
  const [search, setSearch] = useParam("q", "replace")
  const [network, setNetwork] = useParam("network")
  const all = useMemo(() => workloadsOf(cluster.networks, view), [cluster.networks, view.memberships, view.workloadOf])
  const chosen = useMemo(() => choose(all, cluster.networks, { search, network }), [all, search, network])
  const { workloads: drawn, networks, omitted } = chosen
  const recording = networks.filter(recordsFlows)
  const [live, failure] = usePolled(() => loadLive(drawn, networks, recording.slice(0, FLOW_NETWORKS_MAX)), [drawn])
  const steps = useMemo(() => (tracer.traced ? stepsOf(tracer.traced) : []), [tracer.traced])
  const graph = useMemo(() => {
    const flows = flowsByNetwork(live?.reports ?? [], recording, view)
    return graphOf(drawn, { networks, services, routes: live?.routes ?? [] }, flows, steps)
  }, [drawn, live, steps, view.absences])
  const [at, setAt] = useState(0)
  const ways = graph.ways.slice(0, at + 1).filter(({ direction }) => direction === steps[at]?.direction)
  const [picture, room] = useRoom()
  const marks = { insides: live?.insides ?? new Map(), faults: lab?.faults.filter(({ inForce }) => inForce) ?? [] }
  const omissions = [
    omitted.workloads > 0 && countOf(omitted.workloads, "more workload"),
    omitted.networks > 0 && countOf(omitted.networks, "more network"),
    graph.omitted > 0 && countOf(graph.omitted, "more line"),
    recording.length > FLOW_NETWORKS_MAX && `the flows of ${countOf(recording.length - FLOW_NETWORKS_MAX, "network")}`,
  ].filter(Boolean)
  return (
    <div class="screen topology">
      <div class="toolbar">
        <Search label="Find a workload" count={all.length} value={search} onValue={setSearch} />
        <NameChoice
          label="Network"
          names={cluster.networks.map(({ name }) => name)}
          chosen={network}
          onValue={setNetwork}
        >
          <option value="">All networks</option>
        </NameChoice>
        <span class="count">{`${countOf(drawn.length, "workload")}, ${countOf(networks.length, "network")}`}</span>
      </div>
      <ErrorNote failure={failure} />
      <Notes problems={live?.problems ?? []} />
      {omissions.length > 0 && (
        <p class="note warning">{`Not drawn: ${omissions.join(", ")}. Search, or choose a network.`}</p>
      )}
      <section class="panel parts" aria-label="Workloads and links" ref={picture}>
        {all.length === 0 && <NextStep noun="endpoint" />}
        {all.length > 0 && graph.boxes.length === 0 && <p class="empty">No workload matches.</p>}
        {room.full > 0 &&
          partsOf(graph).map((part) => (
            <Part key={part.boxes[0]!.id} part={part} view={view} marks={marks} ways={ways} room={room} />
          ))}
      </section>
      <Ended view={view} network={network} />
      {tracer.traced && <Steps trace={tracer.traced} tracer={tracer} steps={steps} onStep={setAt} />}
      <TraceForm tracer={tracer} />
      {lab && (
        <div class="lab-panels">
          <Faults cluster={cluster} lab={lab} />
          <Expectations view={view} lab={lab} trace={tracer.send} />
        </div>
      )}
    </div>
  )
}

/** Lists the workloads that have ended. The picture has a box only for those that a flow names. */
function Ended({ view, network }: { view: View; network: string }) {
  const ended = (view.workloads.value?.workloads ?? [])
    .filter(({ status, networks }) => status === "exited" && (network === "" || networks.includes(network)))
    .sort((a, b) => Number(hasCrashed(b)) - Number(hasCrashed(a)))
  if (ended.length === 0) return null
  return (
    <div class="members">
      <span class="count">Ended:</span>
      {ended.slice(0, ENDED_MAX).map((workload) => {
        const { id, name, node } = workload
        const { level, text } = statusOfWorkload(workload)
        const status = <Status level={level} text={`${name} ${text}`} />
        return <DetailsLink key={id} to={{ kind: "workload", name, node }} text={status} />
      })}
      {ended.length > ENDED_MAX && <a href={linkTo("endpoints", { q: "exited" })}>{ended.length - ENDED_MAX} more</a>}
    </div>
  )
}

/**
 * Loads what changes without a change of the cluster state: the state of routes, addresses inside workloads, and flows.
 */
async function loadLive(
  drawn: readonly Workload[],
  networks: readonly NetworkView[],
  recording: readonly NetworkView[],
) {
  const free = new Set(networks.flatMap(({ name, allowSpoof, routers }) => (allowSpoof || routers ? name : [])))
  const endpointIds = drawn.flatMap(({ endpoints }) =>
    endpoints.flatMap(({ id, network }) => (free.has(network) ? id : [])),
  )
  const [routes, interfaces, reports] = await Promise.all([
    request<RouteView[]>("GET", "/api/v1/routes"),
    request<{ insides: Inside[]; silence: string | null }>("POST", "/ui/interfaces", { endpointIds }),
    Promise.all(recording.map(loadFlows)),
  ])
  const { insides, silence } = interfaces
  const silent: Problem = {
    code: "trace_silent",
    level: "warning",
    message: `Addresses may be missing: ${silence}`,
    hint: "",
  }
  return {
    routes,
    insides: new Map(insides.map((inside) => [inside.endpointId, inside])),
    reports,
    problems: [
      ...reports.flatMap(({ problems }) => problems.filter(({ level }) => level === "error")),
      ...(silence ? [silent] : []),
    ],
  }
}

/** Returns a ref, and the inner width of its element: as it is now, and as it would be with no details beside it. */
function useRoom() {
  const element = useRef<HTMLElement>(null)
  const [room, setRoom] = useState({ full: 0, now: 0 })
  useLayoutEffect(() => {
    const observer = new ResizeObserver(([entry]) => {
      const now = Math.floor(entry!.contentRect.width)
      const [content, main] = [".content", "main"].map((name) => element.current?.closest(name)?.clientWidth ?? 0)
      setRoom({ full: now + content! - main!, now })
    })
    observer.observe(element.current!)
    return () => observer.disconnect()
  }, [])
  return [element, room] as const
}

interface StepsProps {
  trace: Traced
  tracer: Tracer
  steps: Step[]
  /** Called with the index of the current step. */
  onStep(index: number): void
}

/** Shows the way of a packet in words. */
function Steps({ trace, tracer, steps, onStep }: StepsProps) {
  const playback = usePlayback(
    steps.length,
    trace.ok,
    steps.findLastIndex(({ direction }) => direction === "there"),
  )
  const { at, go } = playback
  useLayoutEffect(() => onStep(at), [at])
  const broken = trace.hops.find(({ ok }) => !ok)
  return (
    <section class="panel" aria-label="Steps">
      <div class="toolbar">
        <Verdict trace={trace} />
        <a href={linkWith({}, "trace")}>Every hop</a>
        <PlaybackButtons playback={playback} noun="step" />
      </div>
      {[...Map.groupBy(steps.keys(), (index) => steps[index]!.direction)].map(([way, indexes]) => (
        <div key={way} class={`legs steps-${way}`}>
          <span class="count">{`The way ${way}: ${steps[indexes[0]!]!.from}`}</span>
          {indexes.map((index) => {
            const { ok } = steps[index]!
            return (
              <button
                type="button"
                key={index}
                class={classes(!ok && "broken")}
                aria-current={index === at ? "step" : "false"}
                onClick={() => go(index)}
              >
                {stepText(steps[index]!)}
              </button>
            )
          })}
        </div>
      ))}
      {broken && (
        <div class="note bad">
          <strong>{`${broken.at} on ${broken.node}: ${broken.detail}`}</strong>
          {broken.hint && <Remedy hint={broken.hint} node={broken.node} tracer={tracer} />}
        </div>
      )}
      <TraceWarnings tracer={tracer} />
    </section>
  )
}
