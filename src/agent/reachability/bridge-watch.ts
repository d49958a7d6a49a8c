/**
 * Observes the traffic through the bridges of this node's networks. A probe writes FDB entries, and an idle daemon
 * writes nothing, so a bridge is probed when it is new, carries frames or has changed.
 */
import { Timer } from "../../base/clock.ts"
import { tryOr } from "../../base/errors.ts"
import { hiddenNamespace } from "../../model/kernel/dataplane.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import type { Observation } from "../../model/nodes/observation.ts"
import { tenantOf } from "../../model/tenants/tenant.ts"
import type { AgentContext } from "../components.ts"
import type { LocalNetworks } from "../dataplane/local-networks.ts"
import { diagnosis } from "../observations/cause-search.ts"
import { Monitor, notObserved } from "../observations/monitor.ts"
import type { ProbeCounters } from "../traffic/probe-counters.ts"
import { BridgeCheck, type BridgeCheckOptions } from "./bridge-check.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

export const BRIDGE_TURN_MS = 10_000
/** The most active bridges that one turn looks at, however many the node has. */
export const BRIDGES_PER_TURN_MAX = 8
/** This many looks at idle bridges count as one look at an active bridge. */
export const IDLE_LOOKS_PER_ACTIVE = 4
/** The pause after a look at an active bridge, whose probe occupies the event loop for some milliseconds. */
export const LOOK_PAUSE_MS = 100
/** A look reads the counters of all ports, so a bridge skips one look for each this many ports. */
const PORTS_READ_PER_LOOK = 128
/** The time after which a bridge that has been probed is probed again, even if nothing has happened. */
const IDLE_PROBE_MS = 3_600_000

export interface BridgeWatchOptions extends BridgeCheckOptions, Pick<AgentContext, "clock"> {
  dataplane: BridgeCheckOptions["dataplane"] & { networks: Pick<LocalNetworks, "ids"> }
  /** Called at each look. `isActive` is false if the network has neither carried frames nor changed since the last. */
  onLook: (networkId: string, isActive: boolean) => void
}

interface WatchedBridge {
  monitor: Monitor
  counters: ProbeCounters
  /** The bridge's activity at the last look or probe; null before the first. */
  activity: string | null
  looksToSkip: number
  /** False if the network has a single endpoint, so that only its activity is of interest. */
  isProbed: boolean
}

export class BridgeWatch {
  readonly #bridges = new Map<string, WatchedBridge>()
  readonly #timer: Timer
  readonly #nextLook: Timer
  /** The ids of the networks that wait for a look. A turn leaves the rest to the next turn. */
  #due: string[] = []
  /** The number of active bridges at which this turn may still look. */
  #looksLeft = 0
  /** The networks that the daemon has found at its start, until their first look. They are not new. */
  #atStart = new Set<string>()

  constructor(private readonly deps: BridgeWatchOptions) {
    this.#timer = new Timer(deps.clock, () => this.#turn())
    this.#nextLook = new Timer(deps.clock, () => this.#lookAtNext())
  }

  clusterStateSynced(): void {
    this.#atStart = new Set(this.#networks().map(({ id }) => id))
    this.#timer.repeat(BRIDGE_TURN_MS)
  }

  close(): void {
    this.#timer.close()
    this.#nextLook.close()
    for (const { monitor } of this.#bridges.values()) monitor.close()
  }

  problems(): Problem[] {
    const failing = this.#networks().flatMap((network) => {
      const failure = this.#bridges.get(network.id)?.monitor.failure
      return failure ? { network, ...failure } : []
    })
    return failing.map(({ network: { id, name, tenant }, symptom, cause }) => {
      const advice = `look for rules and filters of other programs in the namespace ${hiddenNamespace(id)}`
      const texts = diagnosis(`network ${name}: ${symptom}`, cause, advice)
      return newProblem("bridge_blocked", { ...texts, tenant })
    })
  }

  observations(): Observation[] {
    const waiting = notObserved("not probed yet")
    return this.#networks().map((network) => {
      return { ...(this.#bridges.get(network.id)?.monitor.observation() ?? waiting), ...subjectOf(network) }
    })
  }

  probeCounters(networkId: string): ProbeCounters | undefined {
    return this.#bridges.get(networkId)?.counters
  }

  /** Returns the local networks that have traffic to carry, which takes two endpoints. */
  #networks(): NetworkRecord[] {
    const { clusterState, dataplane } = this.deps
    return [...dataplane.networks.ids()].flatMap(
      (id) => (this.#hasTwoEndpoints(id) && clusterState.networks.get(id)) || [],
    )
  }

  #hasTwoEndpoints(networkId: string): boolean {
    return !Iterator.from(this.deps.clusterState.endpointsOf(networkId)).drop(1).next().done
  }

  #turn(): void {
    const ids = new Set(this.deps.dataplane.networks.ids())
    for (const [id, { monitor, isProbed }] of this.#bridges) {
      if (ids.has(id) && isProbed === this.#hasTwoEndpoints(id)) continue
      monitor.close()
      this.#bridges.delete(id)
    }
    this.#due = this.#due.filter((id) => ids.has(id))
    if (this.#due.length === 0) this.#due = [...ids]
    this.#looksLeft = BRIDGES_PER_TURN_MAX
    this.#lookAtNext()
  }

  /** Looks at the next networks of the turn, up to the first active one. Removed networks are skipped. */
  #lookAtNext(): void {
    while (this.#due.length > 0 && this.#looksLeft > 0) {
      const network = this.deps.clusterState.networks.get(this.#due.shift()!)
      if (!network) continue
      const isActive = this.#look(network)
      this.deps.onLook(network.id, isActive)
      this.#looksLeft -= isActive ? 1 : 1 / IDLE_LOOKS_PER_ACTIVE
      if (isActive) return this.#nextLook.set(LOOK_PAUSE_MS)
    }
  }

  /** Asks for a probe if something has happened at the bridge since the last one. Returns false if the bridge is idle. */
  #look(network: NetworkRecord): boolean {
    const { clusterState, nodeId } = this.deps
    const bridge = this.#bridges.getOrInsertComputed(network.id, () => this.#watch(network))
    if (bridge.looksToSkip-- > 0) return true
    const ports = [...clusterState.indexOfNode(nodeId).byNetwork.get(network.id)].length
    bridge.looksToSkip = Math.floor(ports / PORTS_READ_PER_LOOK)
    const before = bridge.activity
    const now = this.#activityOf(network.id)
    bridge.activity = now
    if (!this.#atStart.delete(network.id) && now !== before && bridge.isProbed) bridge.monitor.suspect()
    return now !== before || bridge.looksToSkip > 0
  }

  #watch(network: NetworkRecord): WatchedBridge {
    const check = new BridgeCheck(this.deps, network.id)
    const probe = async () => {
      // The probe hides earlier frames and changes from the next look.
      this.deps.onLook(network.id, true)
      const result = check.probe()
      // The probe's own frames are no reason for another probe.
      bridge.activity = this.#activityOf(network.id)
      return result
    }
    const options = { clock: this.deps.clock, subject: subjectOf(network), idleMs: IDLE_PROBE_MS }
    const monitor = new Monitor({ ...options, probe, findCause: () => check.findCause() })
    const isProbed = this.#hasTwoEndpoints(network.id)
    const bridge: WatchedBridge = { monitor, counters: check.counters, activity: null, looksToSkip: 0, isProbed }
    return bridge
  }

  #activityOf(networkId: string): string {
    return tryOr("", () => this.deps.kernel.bridgeProber.activity(hiddenNamespace(networkId)))
  }
}

function subjectOf({ name, tenant }: NetworkRecord) {
  return { function: "traffic", subject: `${name} on this node`, tenant: tenantOf({ tenant }) } as const
}
