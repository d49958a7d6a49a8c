/**
 * Observes this node's egress and published ports. It reads the kernel's records of users' connections, and probes a
 * path when it is new, when its connections get no answer, when another program has changed the host, and when it idles.
 */
import { Timer, waitAtMost } from "../../base/clock.ts"
import { messageOf } from "../../base/errors.ts"
import { type Family, familyOf } from "../../model/addresses/ip.ts"
import { conntrackFull } from "../../model/diagnostics/drop-causes.ts"
import { type ForwardingRecord, OUTSIDE_ADDRESSES } from "../../model/diagnostics/forwarding.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import type { Problem } from "../../model/nodes/node.ts"
import type { Observation } from "../../model/nodes/observation.ts"
import type { AgentContext, Component } from "../components.ts"
import type { DataPlane } from "../dataplane/dataplane.ts"
import type { CauseSearch } from "../observations/cause-search.ts"
import type { NodeRequests } from "../requests/node-requests.ts"
import { notObserved, inconclusive } from "../observations/monitor.ts"
import { type EgressInterface, EgressProbe, egressAddress } from "./egress-probe.ts"
import { ForwardedPath, type ForwardedPathOptions } from "./forwarded-path.ts"
import { egressProblem, portProblems } from "./forwarding-problems.ts"
import { type ObservedPort, observedPorts } from "./observed-ports.ts"
import { areRunning, PortProber, sendPortProbes } from "./port-prober.ts"
import { egressTargets, type ProbeTarget } from "./probe-peers.ts"
import { failing, type ProbeIds, type Verdict } from "./probe-tools.ts"
import { UplinkWatch } from "./uplink-watch.ts"

/** The time between two readings of the kernel's records. */
export const READING_MS = 5_000
/** A probe waits this long for ovl's own changes of the kernel. */
const SETTLE_MAX_MS = 2_000
/** The most endpoints that one probe looks at for a usable egress interface. */
const INTERFACES_TRIED_MAX = 8
const ALL_CLOSED = "all workloads have closed egress, so no probe leaves this host"
const FAMILIES = [4, 6] as const

export interface ForwardingMonitorOptions
  extends Pick<AgentContext, "nodeId" | "clusterState" | "kernel" | "clock" | "log"> {
  dataplane: Pick<DataPlane, "edge" | "egress" | "publishedPorts" | "settled">
  requests: Pick<NodeRequests, "call" | "handle">
  causes: CauseSearch
  probeIds: ProbeIds
  /** The targets of `--egress-probe`. */
  outsideTargets: readonly ProbeTarget[]
}

interface EgressPath {
  family: Family
  /** The target outside the cluster. A path without one is probed with other nodes. */
  target: ProbeTarget | null
  path: ForwardedPath
}

interface PortPath {
  port: ObservedPort
  path: ForwardedPath
}

export class ForwardingMonitor implements Component {
  readonly #timer: Timer
  readonly #egressProbes: Record<Family, EgressProbe>
  readonly #uplinks: Record<Family, UplinkWatch>
  readonly #portProber: PortProber
  /** The paths by their subjects. */
  readonly #egress = new Map<string, EgressPath>()
  readonly #ports = new Map<string, PortPath>()
  /** The paths that have had no probe yet, or none since another program has changed the host. */
  readonly #due = new Set<ForwardedPath>()
  /** The positions of the probed endpoint and node among their candidates. */
  readonly #turns = { 4: { source: 0, target: 0 }, 6: { source: 0, target: 0 } }
  /** The inputs from which the paths were last derived. */
  #followed: { servicePorts: DataPlane["publishedPorts"]["servicePorts"]; ipv6Only: number } | null = null
  #isHostChanged = false
  #userRules: Partial<Record<Family, Promise<boolean>>> = {}

  constructor(private readonly deps: ForwardingMonitorOptions) {
    this.#egressProbes = { 4: new EgressProbe(deps, 4), 6: new EgressProbe(deps, 6) }
    const ofUplink = { ...deps, areRunning: (nodeIds: readonly string[]) => areRunning(deps, nodeIds) }
    this.#uplinks = { 4: new UplinkWatch(ofUplink, 4), 6: new UplinkWatch(ofUplink, 6) }
    this.#portProber = new PortProber(deps)
    this.#timer = new Timer(deps.clock, () => this.#read())
    deps.requests.handle("probePorts", async (probes, { requester }) => sendPortProbes(deps, requester, probes))
  }

  start(): void {
    this.#attempt(() => this.#noteRoutes())
    this.#timer.repeat(READING_MS)
  }

  applyBatch(): void {
    this.#followed = null
  }

  /** Call this when another program has changed the host's links, routes, routing rules or firewall. */
  hostChanged(): void {
    this.#isHostChanged = true
  }

  observations(): Observation[] {
    this.#follow()
    return this.#paths().map((path) => path.observation())
  }

  problems(): Problem[] {
    this.#follow()
    const ofEgress = [...this.#egress.values()].flatMap(({ family, path: { failure } }) =>
      failure ? egressProblem(family, failure) : [],
    )
    const ofPorts = [...this.#ports.values()].flatMap(({ port, path: { failure } }) =>
      failure ? { ...failure, port } : [],
    )
    return [...ofEgress, ...portProblems(ofPorts)]
  }

  close(): void {
    this.#timer.close()
    for (const path of this.#paths()) path.close()
  }

  #paths(): ForwardedPath[] {
    return [...this.#egress.values(), ...this.#ports.values()].map(({ path }) => path)
  }

  #attempt(read: () => void): void {
    try {
      read()
    } catch (error) {
      this.deps.log.debug("cannot observe forwarding", { why: messageOf(error) })
    }
  }

  #noteRoutes(): void {
    for (const family of FAMILIES) this.#egressProbes[family].noteRoute()
  }

  #read(): void {
    this.#attempt(() => {
      this.#follow()
      this.#userRules = {}
      if (this.#isHostChanged) this.#noteRoutes()
      for (const path of this.#due) path.suspect()
      if (this.#isHostChanged) for (const path of this.#paths()) path.hostChanged()
      this.#due.clear()
      this.#isHostChanged = false
      if (this.#egress.size > 0) this.#readEgress()
      if (this.#ports.size > 0) this.#readPorts()
    })
  }

  /** Returns the records of users' connections since the last reading. Without a new connection there is no answer. */
  #connections(kind: "egress" | "ports"): Record<"opened" | "answered", ForwardingRecord[]> {
    const recent = (stage: "opened" | "answered") =>
      this.deps.kernel.forwarding.records(`${kind}-${stage}`).filter(({ ageMs }) => ageMs <= READING_MS)
    const opened = recent("opened")
    return { opened, answered: opened.length > 0 ? recent("answered") : [] }
  }

  #readEgress(): void {
    const { forwarding } = this.deps.kernel
    const { opened, answered } = this.#connections("egress")
    const passed = opened.length > 0 ? forwarding.records("egress-passed") : []
    const outbound = opened.length > 0 ? forwarding.records("egress-passed-public") : []
    for (const { family, target, path } of this.#egress.values()) {
      const ofFamily = (records: ForwardingRecord[]) => records.filter((record) => record.family === family)
      const isOpened = ofFamily(opened).length > 0
      const ownAnswered = ofFamily(answered)
      if (ownAnswered.length > 0) this.#egressProbes[family].noteAnswer()
      // Users' connections to other addresses say nothing about a target of `--egress-probe`.
      if (target !== null) {
        if (isOpened && ownAnswered.length === 0) path.sawConnections()
        continue
      }
      if (ownAnswered.length > 0) {
        path.sawAnswer(youngestMs(ownAnswered))
        this.#uplinks[family].sawAnswer(youngestMs(ownAnswered))
      } else if (youngestMs(ofFamily(outbound)) <= READING_MS && this.#uplinks[family].sawUnanswered()) path.suspect()
      if (path.failure !== null)
        for (const { ageMs } of ofFamily(forwarding.records("egress-answered-any"))) path.sawAnyAnswer(ageMs)
      if (!isOpened) continue
      if (ofFamily(passed).length > 0) path.sawPassed()
      else path.sawLost()
      // An answer is recorded before the bridge, which may still lose it. So the path is probed while it is in use.
      path.sawConnections()
    }
  }

  #readPorts(): void {
    const { opened, answered } = this.#connections("ports")
    if (opened.length === 0) return
    const ofOpened = recordFinder(opened)
    const ofAnswered = recordFinder(answered)
    for (const { port, path } of this.#ports.values()) {
      const ownAnswered = ofAnswered(port)
      if (ownAnswered.length > 0) path.sawAnswer(youngestMs(ownAnswered))
      if (ownAnswered.length > 0 || ofOpened(port).length === 0) continue
      path.sawLost()
      path.sawConnections()
      // Only the probe of egress tries the bridge and the way of a workload's answers.
      this.#egress.get(`IPv${port.family}`)?.path.sawConnections()
    }
  }

  /** Creates and ends paths, so that they match the node's endpoints and the published services. */
  #follow(): void {
    const { clusterState, nodeId, dataplane, outsideTargets } = this.deps
    const inputs = { servicePorts: dataplane.publishedPorts.servicePorts, ipv6Only: dataplane.egress.ipv6Only.size }
    if (this.#followed?.ipv6Only === inputs.ipv6Only && this.#followed.servicePorts === inputs.servicePorts) return
    this.#followed = inputs

    const egress = FAMILIES.filter((family) => this.#endpointsWithEgress(family).length > 0).flatMap((family) => [
      { subject: `IPv${family}`, family, target: null },
      ...outsideTargets
        .filter(({ address }) => familyOf(address) === family)
        .map((target) => ({ subject: target.name, family, target })),
    ])
    this.#endOthers(this.#egress, egress)
    for (const { subject, family, target } of egress)
      this.#egress.getOrInsertComputed(subject, () => {
        const path = this.#begin({ function: "egress", subject }, family, () => this.#probeEgress(family, target))
        return { family, target, path }
      })

    const ports = observedPorts(clusterState, nodeId, inputs.servicePorts ?? [])
    const isSame = ({ subject, tenant, owner }: ObservedPort) => {
      const known = this.#ports.get(subject)?.port
      return known?.tenant === tenant && known.owner === owner
    }
    this.#endOthers(this.#ports, ports.filter(isSame))
    for (const port of ports) {
      const { subject, tenant, family } = port
      const known = this.#ports.get(subject)
      const path =
        known?.path ?? this.#begin({ function: "port", subject, tenant }, family, () => this.#probePort(subject))
      if (known && typeof known.port.target !== typeof port.target) this.#due.add(path)
      this.#ports.set(subject, { port, path })
    }
  }

  #endOthers(paths: Map<string, { path: ForwardedPath }>, kept: readonly { subject: string }[]): void {
    const subjects = new Set(kept.map(({ subject }) => subject))
    for (const [subject, { path }] of paths) {
      if (subjects.has(subject)) continue
      path.close()
      paths.delete(subject)
      this.#due.delete(path)
    }
  }

  #begin(subject: ForwardedPathOptions["subject"], family: Family, probe: () => Promise<Verdict>): ForwardedPath {
    const { clock, causes, kernel, dataplane } = this.deps
    const path = new ForwardedPath({
      clock,
      causes,
      subject,
      async probe() {
        const isSettled = (dataplane.settled() ?? Promise.resolve()).then(() => true)
        return (await waitAtMost(clock, SETTLE_MAX_MS, isSettled))
          ? probe()
          : inconclusive("ovl is changing the kernel")
      },
      isTableFull: () => conntrackFull(kernel.diagnostics.trackedConnections()) !== null,
      // The ports that fail together share one reading of the firewall.
      hasUserRules: () => {
        this.#userRules[family] ??= kernel.forwarding.hasUserRules(family).catch(() => false)
        return this.#userRules[family]
      },
    })
    this.#due.add(path)
    return path
  }

  async #probePort(subject: string): Promise<Verdict> {
    this.#follow()
    const port = this.#ports.get(subject)?.port
    if (!port) return notObserved("the port is no longer published")
    if (typeof port.target === "string") return notObserved(port.target)
    // A port on one address may be meant for the host itself or for a LAN, and needs no default route then.
    if (port.address !== null || !this.#egressProbes[port.family].hasLostRoute()) return this.#portProber.probe(port)
    const answer = { protocol: port.protocol, from: null, to: OUTSIDE_ADDRESSES[port.family] }
    return failing("link", "this host does not route answers to clients outside its own networks", [answer])
  }

  async #probeEgress(family: Family, outside: ProbeTarget | null): Promise<Verdict> {
    const { clusterState, nodeId } = this.deps
    const turns = this.#turns[family]
    const source = this.#egressInterface(family, turns)
    if (!source) return notObserved("no workload has a usable egress interface")
    // The filter cannot tell a probe from a workload's imitation, so it passes only the probe that stays in the host.
    if (source.isClosed) {
      const verdict = outside ? null : await this.#egressProbes[family].run(source, undefined)
      if (verdict?.state === "failing") return verdict
      turns.source++
      return { ...(verdict ?? notObserved(ALL_CLOSED)), detail: ALL_CLOSED }
    }
    if (outside) return this.#egressProbes[family].runTo(source, outside)
    const targets = egressTargets(clusterState, nodeId, family)
    const target = targets[turns.target % targets.length]
    const verdict = await this.#egressProbes[family].run(source, target)
    if (verdict.isTargetSilent) turns.target++
    // The workloads take turns, but a failure is confirmed with the workload that has met it.
    if (verdict.state === "failing") return verdict
    turns.source++
    if (verdict.state === "not_observed" && verdict.isInconclusive) return verdict
    // The uplink's probes are compared with each other, so they always come from the first workload.
    const first = this.#egressInterface(family, { source: 0 }) ?? source
    const roundTrip = { targets, target, isSilent: verdict.isTargetSilent === true }
    return (await this.#uplinks[family].check(first, roundTrip)) ?? verdict
  }

  #endpointsWithEgress(family: Family): EndpointRecord[] {
    const { clusterState, nodeId, dataplane } = this.deps
    const hasEgress = ({ id, egress }: EndpointRecord) =>
      family === 4 ? egress !== null : Boolean(egress?.ip6) || dataplane.egress.ipv6Only.has(id)
    return clusterState.endpointsOfNode(nodeId).filter(hasEgress)
  }

  /**
   * Returns an egress interface that is as ovl has set it up. A workload that has changed its own shows nothing. The
   * interface has closed egress only if all have.
   */
  #egressInterface(family: Family, turns: { source: number }): (EgressInterface & { isClosed: boolean }) | null {
    const { dataplane, kernel } = this.deps
    const all = this.#endpointsWithEgress(family)
    const open = all.filter(({ id }) => !dataplane.edge.workloadOf(id)?.policy.isClosed)
    const isClosed = open.length === 0
    const endpoints = isClosed ? all : open
    const bridgeMac = kernel.observeEgress("without-ports")?.bridge.mac
    for (let tried = 0; bridgeMac && tried < Math.min(endpoints.length, INTERFACES_TRIED_MAX); tried++) {
      const endpoint = endpoints[turns.source % endpoints.length]
      const wanted = endpoint && dataplane.egress.portOf(endpoint)?.workload
      const address = wanted && egressAddress(wanted.addresses, family)
      const observed = wanted?.netns ? kernel.observeInterface(wanted.netns, wanted.ifname) : null
      if (wanted && address && observed?.up && observed.mac === wanted.mac)
        return { netns: wanted.netns, ifname: wanted.ifname, mac: wanted.mac, address, bridgeMac, isClosed }
      turns.source++
    }
    return null
  }
}

function youngestMs(records: readonly ForwardingRecord[]): number {
  return Math.min(...records.map(({ ageMs }) => ageMs))
}

/** Returns a function that finds the records of a published port, or of the ports of a range. */
function recordFinder(records: readonly ForwardingRecord[]): (port: ObservedPort) => ForwardingRecord[] {
  const byNumber = Map.groupBy(records, ({ port }) => port)
  return ({ family, protocol, hostPort, count }) => {
    const inRange = ({ port }: ForwardingRecord) => port >= hostPort && port < hostPort + count
    const candidates = count === 1 ? (byNumber.get(hostPort) ?? []) : records.filter(inRange)
    return candidates.filter((record) => record.family === family && record.protocol === protocol)
  }
}
