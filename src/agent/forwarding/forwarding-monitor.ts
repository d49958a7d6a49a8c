/**
 * Observes this node's egress, that of Docker's containers, and published ports. It reads the kernel's records of users' connections, and probes a
 * path when it is new, when its connections get no answer, when another program has changed the host, and when it idles.
 */
import { Timer, waitAtMost } from "../../base/clock.ts"
import { messageOf } from "../../base/errors.ts"
import { bareIp, type Family, familyOf } from "../../model/addresses/ip.ts"
import { conntrackFull } from "../../model/diagnostics/drop-causes.ts"
import {
  type EgressStage,
  egressSet,
  type ExitBridge,
  type ForwardingRecord,
  type ForwardingSet,
  OUTSIDE_ADDRESSES,
} from "../../model/diagnostics/forwarding.ts"
import { EGRESS_BRIDGE_NAME, HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { DOCKER_GATEWAY_BRIDGE } from "../../model/kernel/edge.ts"
import type { Observation } from "../../model/nodes/observation.ts"
import { FAMILIES } from "../../packets/fields.ts"
import type { AgentContext, Component } from "../components.ts"
import type { DataPlane } from "../dataplane/dataplane.ts"
import type { CauseSearch } from "../observations/cause-search.ts"
import type { NodeRequests } from "../requests/node-requests.ts"
import { notObserved, inconclusive } from "../observations/monitor.ts"
import { ForwardedPath, type ForwardedPathOptions } from "./forwarded-path.ts"
import { egressProblem, portProblems } from "./forwarding-problems.ts"
import { type ObservedPort, observedPorts } from "./observed-ports.ts"
import { PortProber, sendPortProbes } from "./port-prober.ts"
import type { ProbeTarget } from "./probe-peers.ts"
import { failing, type Verdict } from "./probe-tools.ts"
import { vpnObstacle } from "./vpn-causes.ts"
import { WayOut, type WayOutOptions } from "./way-out.ts"
import type { Problem } from "../../model/problem.ts"

/** The time between two readings of the kernel's records. */
export const READING_MS = 5_000
/** A probe waits this long for ovl's own changes of the kernel. */
const SETTLE_MAX_MS = 2_000

export interface ForwardingMonitorOptions extends WayOutOptions, Pick<AgentContext, "log"> {
  dataplane: WayOutOptions["dataplane"] & Pick<DataPlane, "publishedPorts" | "settled">
  requests: Pick<NodeRequests, "call" | "handle">
  causes: CauseSearch
  /** Returns true if the administrator has rules in DOCKER-USER that may drop packets of this family. */
  hasDockerFilters(family: Family): boolean
  /** The targets of `--egress-probe`. */
  outsideTargets: readonly ProbeTarget[]
}

interface EgressPath {
  way: WayOut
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
  readonly #ownWays: Record<Family, WayOut>
  readonly #ways: WayOut[]
  readonly #portProber: PortProber
  /** The paths by their subjects. */
  readonly #egress = new Map<string, EgressPath>()
  readonly #ports = new Map<string, PortPath>()
  /** The paths that have had no probe yet, or none since another program has changed the host. */
  readonly #due = new Set<ForwardedPath>()
  /** The inputs from which the paths were last derived. */
  #followed: unknown[] | null = null
  #isHostChanged = false
  #userRules: Partial<Record<Family, Promise<boolean>>> = {}

  constructor(private readonly deps: ForwardingMonitorOptions) {
    this.#ownWays = { 4: new WayOut(deps, EGRESS_BRIDGE_NAME, 4), 6: new WayOut(deps, EGRESS_BRIDGE_NAME, 6) }
    const ofDocker = FAMILIES.map((family) => new WayOut(deps, DOCKER_GATEWAY_BRIDGE, family))
    this.#ways = [...Object.values(this.#ownWays), ...ofDocker]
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
    const ofEgress = [...this.#egress.values()].flatMap(({ way, path: { failure } }) =>
      failure ? egressProblem(`IPv${way.family} egress${ownerOf(way)}`, failure) : [],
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
    for (const way of this.#ways) way.egress.noteRoute()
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
      for (const [bridge, paths] of Map.groupBy(this.#egress.values(), ({ way }) => way.bridge))
        this.#readEgress(bridge, paths)
      if (this.#ports.size > 0) this.#readPorts()
    })
  }

  /** Returns the records of users' connections since the last reading. Without a new connection there is no answer. */
  #connections(setOf: (stage: "opened" | "answered") => ForwardingSet) {
    const recent = (stage: "opened" | "answered") =>
      this.deps.kernel.forwarding.records(setOf(stage)).filter(({ ageMs }) => ageMs <= READING_MS)
    const opened = recent("opened")
    return { opened, answered: opened.length > 0 ? recent("answered") : [] }
  }

  #readEgress(bridge: ExitBridge, paths: readonly EgressPath[]): void {
    const recordsOf = (stage: EgressStage) => this.deps.kernel.forwarding.records(egressSet(bridge, stage))
    const { opened, answered } = this.#connections((stage) => egressSet(bridge, stage))
    const passed = opened.length > 0 ? recordsOf("passed") : []
    const outbound = opened.length > 0 ? recordsOf("passed-public") : []
    for (const { way, target, path } of paths) {
      const ofFamily = (records: ForwardingRecord[]) => records.filter((record) => record.family === way.family)
      const isOpened = ofFamily(opened).length > 0
      const ownAnswered = ofFamily(answered)
      if (ownAnswered.length > 0) way.egress.noteAnswer()
      // Users' connections to other addresses say nothing about a target of `--egress-probe`.
      if (target !== null) {
        if (isOpened && ownAnswered.length === 0) path.sawConnections()
        continue
      }
      if (ownAnswered.length > 0) {
        path.sawAnswer(youngestMs(ownAnswered))
        way.uplink.sawAnswer(youngestMs(ownAnswered))
      } else if (youngestMs(ofFamily(outbound)) <= READING_MS && way.uplink.sawUnanswered()) path.suspect()
      if (path.failure !== null) for (const { ageMs } of ofFamily(recordsOf("answered-any"))) path.sawAnyAnswer(ageMs)
      if (!isOpened) continue
      if (ofFamily(passed).length > 0) path.sawPassed()
      else path.sawLost()
      // An answer is recorded before the bridge, which may still lose it. So the path is probed while it is in use.
      path.sawConnections()
    }
  }

  #readPorts(): void {
    const { opened, answered } = this.#connections((stage) => `ports-${stage}`)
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
    const { servicePorts } = dataplane.publishedPorts
    const inputs = [servicePorts, dataplane.egress.ipv6Only.size, dataplane.gatewayBridge.families.length]
    if (this.#followed?.every((input, at) => input === inputs[at])) return
    this.#followed = inputs

    const used = this.#ways.filter((way) => way.endpoints().length > 0)
    const egress = used.flatMap((way) => [
      { subject: `IPv${way.family}${ownerOf(way)}`, way, target: null },
      ...outsideTargets
        .filter(({ address }) => familyOf(address) === way.family)
        .map((target) => ({ subject: `${target.name}${ownerOf(way)}`, way, target })),
    ])
    this.#endOthers(this.#egress, egress)
    for (const { subject, way, target } of egress)
      this.#egress.getOrInsertComputed(subject, () => {
        const path = this.#begin({ function: "egress", subject }, way, () => way.probe(target))
        return { way, target, path }
      })

    const ports = observedPorts(clusterState, nodeId, servicePorts ?? [])
    const isSame = ({ subject, tenant, owner }: ObservedPort) => {
      const known = this.#ports.get(subject)?.port
      return known?.tenant === tenant && known.owner === owner
    }
    this.#endOthers(this.#ports, ports.filter(isSame))
    for (const port of ports) {
      const { subject, tenant, family } = port
      const known = this.#ports.get(subject)
      const path =
        known?.path ??
        this.#begin({ function: "port", subject, tenant }, this.#ownWays[family], () => this.#probePort(subject))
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

  #begin(
    subject: ForwardedPathOptions["subject"],
    { family, isDockers }: WayOut,
    probe: () => Promise<Verdict>,
  ): ForwardedPath {
    const { clock, causes, kernel, dataplane, hasDockerFilters } = this.deps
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
      hasUserRules: async () => {
        if (isDockers || hasDockerFilters(family)) return hasDockerFilters(family)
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
    if (port.address !== null || !this.#ownWays[port.family].egress.hasLostRoute()) {
      const verdict = await this.#portProber.probe(port)
      return verdict.state === "failing" ? verdict : (this.#cutByVpn(port) ?? verdict)
    }
    const answer = { protocol: port.protocol, from: null, to: OUTSIDE_ADDRESSES[port.family] }
    return failing("link", "this host does not route answers to clients outside its own networks", [answer])
  }

  /** The probes of other nodes come from the host's own networks, which a VPN leaves alone. */
  #cutByVpn({ family, address }: ObservedPort): Verdict | null {
    const { kernel } = this.deps
    const vpn = kernel.vpn(family)
    if (!vpn?.uplink) return null
    const ofUplink = kernel.observeInterface(HOST_NAMESPACE, vpn.uplink.device)?.addresses ?? []
    if (address !== null && !ofUplink.map(bareIp).includes(address)) return null
    const cause = vpnObstacle(vpn, (key) => kernel.diagnostics.sysctl(HOST_NAMESPACE, key))
    return cause && { ...failing("beyond", "clients outside this host's own networks get no answer"), cause }
  }
}

/** Returns the words that tell Docker's way out from ovl's own in subjects and messages. */
function ownerOf({ isDockers }: WayOut): string {
  return isDockers ? " of Docker's containers" : ""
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
