/**
 * Confirms that a preferred tunnel fails while plain VXLAN passes. A confirmed failure ends the pair's encryption, so a
 * peer that is down, busy or starting must not cause one.
 */
import { type Clock, Timer } from "../../base/clock.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { PATHS_PER_TURN_MAX } from "./path-monitor.ts"
import type { PairFacts } from "./path-status.ts"
import type { Prober } from "./prober.ts"

/** How long a peer must answer every plain probe while its tunnel fails. The time ends within the wait of an attach. */
export const TUNNEL_FAILING_MS = 2_000
/** How long a node may take to bring its tunnel up after it has joined or started, or after it was silent. */
export const TUNNEL_START_MS = 8_000
/** The pause between two rounds of probes. */
export const FAILURE_ROUND_MS = 250

export interface TunnelFailuresOptions {
  clock: Clock
  prober: Pick<Prober, "answers" | "isSilent">
  /** Returns the pairs whose frames still use a preferred tunnel that seems to fail now, also if the peer is down. */
  suspects: () => PairFacts[]
  onConfirmed: () => void
}

/** The times are monotonic. */
interface Suspicion {
  /** Since when the peer has answered only plain probes, or null. */
  onlyPlainSince: number | null
  /** When the peer was last silent, or else when this daemon started. */
  silentAt: number
  isConfirmed: boolean
}

export class TunnelFailures {
  readonly #deps: TunnelFailuresOptions
  readonly #timer: Timer
  /** The suspicions by node id, in the order in which their peers get a turn. */
  readonly #suspicions = new Map<string, Suspicion>()
  readonly #startedAt: number
  #isProbing = false

  constructor(options: TunnelFailuresOptions) {
    this.#deps = options
    this.#startedAt = options.clock.monotonic()
    this.#timer = new Timer(options.clock, () => void this.#round())
  }

  close(): void {
    this.#timer.close()
  }

  isConfirmed(nodeId: string): boolean {
    return this.#suspicions.get(nodeId)?.isConfirmed ?? false
  }

  /** Probes the suspects until none is left. Call it whenever the state of the tunnel may have changed. */
  check(): void {
    if (!this.#isProbing && this.#dueSuspects().length > 0) this.#timer.setUnlessPending(0)
  }

  /** Updates the suspicions, and returns the pairs that the next round probes. */
  #dueSuspects(): PairFacts[] {
    const suspects = new Map(this.#deps.suspects().map((facts) => [facts.peer.id, facts]))
    for (const id of this.#suspicions.keys()) if (!suspects.has(id)) this.#suspicions.delete(id)
    for (const [id, { clusterState }] of suspects) {
      if (!clusterState.alive.has(id)) this.#restart(id, this.#deps.clock.monotonic())
      else if (!this.#suspicions.has(id)) this.#restart(id, this.#startedAt)
    }
    const inOrder = [...this.#suspicions.keys()].map((id) => suspects.get(id)!)
    return inOrder.filter(({ clusterState, peer }) => clusterState.alive.has(peer.id)).slice(0, PATHS_PER_TURN_MAX)
  }

  /** Begins the suspicion again, at the end of the order. */
  #restart(nodeId: string, silentAt: number): void {
    this.#suspicions.delete(nodeId)
    this.#suspicions.set(nodeId, { onlyPlainSince: null, silentAt, isConfirmed: false })
  }

  async #round(): Promise<void> {
    const due = this.#dueSuspects()
    if (due.length === 0) return
    this.#isProbing = true
    const confirmations = await Promise.all(due.map((facts) => this.#probe(facts)))
    this.#isProbing = false
    if (this.#timer.isClosed) return
    if (confirmations.includes(true)) this.#deps.onConfirmed()
    this.#timer.set(FAILURE_ROUND_MS)
  }

  /** Resolves to true if the probe has just confirmed the failure. */
  async #probe({ self, peer, tunnel }: PairFacts): Promise<boolean> {
    const { prober, clock } = this.#deps
    // A session may work although the probes of its direct endpoint get no answer.
    // It may also work while this daemon cannot read the device.
    const mayWork = tunnel === null || tunnel.view.kind === "wireguard" || tunnel.view.kind === "none"
    const [passesPlain, passesTunnel] = await Promise.all([
      prober.answers(peer, "plain"),
      mayWork && prober.isSilent(peer, "tunnel").then((isSilent) => !isSilent),
    ])
    const now = clock.monotonic()
    const suspicion = this.#suspicions.get(peer.id)!
    if (!passesPlain || passesTunnel) {
      this.#restart(peer.id, passesPlain ? suspicion.silentAt : now)
      return false
    }
    suspicion.onlyPlainSince ??= now
    const isNew = ({ joined }: NodeRecord) => Math.abs(clock.now() - Date.parse(joined)) < TUNNEL_START_MS
    const mayBeStarting = now - suspicion.silentAt < TUNNEL_START_MS || isNew(self) || isNew(peer)
    if (suspicion.isConfirmed || mayBeStarting || now - suspicion.onlyPlainSince < TUNNEL_FAILING_MS) return false
    suspicion.isConfirmed = true
    return true
  }
}
