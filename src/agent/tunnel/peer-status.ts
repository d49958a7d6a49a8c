/** The path to each peer, why one is down, and the metrics. Pure. */
import type { Clock } from "../../base/clock.ts"
import type { Measure } from "../../base/measures.ts"
import { REQUEST_NODES_MAX } from "../../model/diagnostics/requests.ts"
import type { Problem } from "../../model/node.ts"
import { isRelayed, TUNNEL_PORT } from "../../model/tunnel/addresses.ts"
import { type TunnelPath, type TunnelPeerView, tunnelPathSchema } from "../../model/tunnel/schemas.ts"
import type { ObservedPeer } from "../../model/tunnel/wireguard.ts"
import { needsTraversal, type Topology, type TunnelPeer } from "../../overlay/tunnel/topology.ts"

/** A peer without a session counts as down after this time, which includes WireGuard's first retry. */
const CONNECTING_MAX_MS = 6_000

export interface PeerStatus {
  peer: TunnelPeer
  observed: ObservedPeer
  /** How long the active peer has been without a session; null: it has one. */
  waitedMs: number | null
  loss: "all" | "full-size" | null
  /** Handshakes since the daemon started. */
  handshakes: number
}

export function pathOf({ peer, observed, waitedMs, loss }: PeerStatus): TunnelPath {
  if (!peer.active) return "idle"
  if (waitedMs !== null) return waitedMs < CONNECTING_MAX_MS ? "connecting" : "down"
  if (loss === "all") return "down"
  return isRelayed(observed.endpoint ?? "") ? "relay" : "direct"
}

function relayName({ peers, relayId }: Topology): string | null {
  return peers.find(({ id }) => id === relayId)?.name ?? null
}

export function peerView(topology: Topology, status: PeerStatus): TunnelPeerView {
  const { endpoint, lastHandshake, receivedBytes, sentBytes } = status.observed
  const path = pathOf(status)
  return {
    node: status.peer.name,
    address: status.peer.tunnel.address,
    path,
    relay: path === "relay" ? relayName(topology) : null,
    endpoint: isRelayed(endpoint ?? "") ? null : endpoint,
    lastHandshake: lastHandshake === 0 ? null : new Date(lastHandshake).toISOString(),
    receivedBytes,
    sentBytes,
  }
}

/**
 * Skips nodes that are down: `status` reports them separately. `isCutOff` takes a node's id, and says whether a shared
 * network has lost its path there for certain.
 */
export function peerProblems(
  topology: Topology,
  statuses: readonly PeerStatus[],
  isCutOff: (nodeId: string) => boolean,
): Problem[] {
  const missing = topology.unreachable.map(
    (name): Problem => ({
      code: "tunnel_missing",
      message: `node ${name} cannot be reached: it has no WireGuard tunnel`,
      hint: `\`ovl status\` on ${name} names what it lacks`,
      level: "error",
    }),
  )
  const alive = statuses.filter(({ peer }) => peer.alive)
  return [...missing, ...alive.flatMap((status) => problemsOf(topology, status, isCutOff(status.peer.id)))]
}

function problemsOf(topology: Topology, status: PeerStatus, isCutOff: boolean): Problem[] {
  const { name, mtu } = status.peer
  if (pathOf(status) === "down") {
    const what = status.waitedMs === null ? `the tunnel to node ${name} is down` : `no handshake with node ${name}`
    const { why, hint } = diagnose(topology, status)
    return [{ code: "handshake_failed", message: `${what}: ${why}`, hint, level: isCutOff ? "error" : "warning" }]
  }
  if (status.loss !== "full-size") return []
  const message = `full-size frames (MTU ${mtu}) in the tunnel to node ${name} are lost, small ones pass`
  const hint = "set the MTU of the network between the hosts on their underlay devices, and ovl follows"
  return [{ code: "tunnel_mtu", message, hint, level: "warning" }]
}

/** WireGuard counts handshake messages as bytes, which shows the direction that fails. */
function diagnose(topology: Topology, { peer, observed }: PeerStatus): { why: string; hint: string } {
  if (needsTraversal(topology, peer)) return diagnoseRelay(relayName(topology))
  const self = topology.self.name
  const allow = (from: string, to: string) => `allow UDP port ${TUNNEL_PORT} from ${from} to ${to}`
  const { endpoint, lastHandshake, receivedBytes, sentBytes } = observed
  if (endpoint === null)
    return { why: "it is behind NAT, and nothing has arrived from it", hint: allow(peer.name, self) }
  if (sentBytes === 0)
    return { why: `this host cannot send to ${endpoint}`, hint: `check the route there, and ${allow(self, peer.name)}` }
  if (lastHandshake === 0 && receivedBytes > 0)
    return { why: `its packets arrive, but those to ${endpoint} are lost`, hint: allow(self, peer.name) }
  const elsewhere = `\`ovl status\` on ${peer.name} shows whether packets arrive there`
  return { why: `no answer from ${endpoint}`, hint: `${allow(self, peer.name)} and back; ${elsewhere}` }
}

function diagnoseRelay(relay: string | null): { why: string; hint: string } {
  if (relay === null)
    return {
      why: "both are behind NAT, and no server has a tunnel",
      hint: "`ovl status` on a server names what it lacks",
    }
  return {
    why: `both are behind NAT, and no answer comes through ${relay}`,
    hint: `\`ovl status\` on ${relay} shows whether it reaches both; its firewall must forward from ovl-wg to ovl-wg`,
  }
}

/** Idle peers have no series of their own, so that their number does not grow with the square of the cluster. */
export function peerMeasures(statuses: readonly PeerStatus[]): Measure[] {
  const active = statuses.filter(({ peer }) => peer.active)
  const perPeer = (name: string, help: string, value: (status: PeerStatus) => number): Measure => ({
    name: `ovl_tunnel_${name}`,
    type: name.endsWith("_total") ? "counter" : "gauge",
    help,
    values: active.map((status) => [{ peer: status.peer.name }, value(status)]),
  })
  const paths = statuses.map(pathOf)
  return [
    {
      name: "ovl_tunnel_peers",
      type: "gauge",
      help: "WireGuard peers by the path to them",
      values: tunnelPathSchema.options.map((path) => [{ path }, paths.filter((each) => each === path).length]),
    },
    perPeer("handshakes_total", "Completed handshakes", ({ handshakes }) => handshakes),
    perPeer(
      "last_handshake_timestamp_seconds",
      "Time of the last handshake",
      (each) => each.observed.lastHandshake / 1_000,
    ),
    perPeer("received_bytes_total", "Bytes received from the peer", ({ observed }) => observed.receivedBytes),
    perPeer("sent_bytes_total", "Bytes sent to the peer", ({ observed }) => observed.sentBytes),
    perPeer("relayed", "1 if packets to the peer pass through the relay", (each) => Number(pathOf(each) === "relay")),
  ]
}

// Tells a broken tunnel from a peer whose daemon is stopped or busy. Hellos go unanswered in both cases, but in the
// second the peer's kernel still forwards. An outage is confirmed when it lasts while the daemon answers through the leader.

/** Time between the two answers of a daemon, in which several hellos are sent. Also the pause after no answer. */
export const OUTAGE_CONFIRM_MS = 3_000

/** Resolves to the ids of the nodes whose daemon answers through the leader. Never rejects. */
export type AskDaemons = (nodeIds: readonly string[]) => Promise<string[]>

interface Outage {
  /** Consecutive answers of the peer's daemon. */
  answers: number
  /** On the monotonic clock. */
  dueAt: number
}

export class Outages {
  readonly #ask: AskDaemons
  readonly #clock: Clock
  #outages = new Map<string, Outage>()
  #isAsking = false

  constructor(ask: AskDaemons, clock: Clock) {
    this.#ask = ask
    this.#clock = clock
  }

  isConfirmed(nodeId: string): boolean {
    return (this.#outages.get(nodeId)?.answers ?? 0) >= 2
  }

  /** Call after each pass, with the peers whose tunnel is down. Never rejects. */
  async update(down: readonly string[]): Promise<void> {
    const now = this.#clock.monotonic()
    this.#outages = new Map(down.map((id) => [id, this.#outages.get(id) ?? { answers: 0, dueAt: now }]))
    const due = [...this.#outages].filter(([id, { dueAt }]) => dueAt <= now && !this.isConfirmed(id))
    if (this.#isAsking || due.length === 0) return
    const asked = due.sort(([, a], [, b]) => a.dueAt - b.dueAt).slice(0, REQUEST_NODES_MAX)
    this.#isAsking = true
    const answering = await this.#ask(asked.map(([id]) => id))
    this.#isAsking = false
    for (const [id, outage] of asked) {
      outage.answers = answering.includes(id) ? outage.answers + 1 : 0
      outage.dueAt = this.#clock.monotonic() + OUTAGE_CONFIRM_MS
    }
  }
}
