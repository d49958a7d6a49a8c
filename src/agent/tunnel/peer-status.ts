/** The path to each peer, why one is down, and the metrics. Pure. */
import type { Measure } from "../../base/measures.ts"
import { narrowRemedyText } from "../../base/matched-texts.ts"
import type { PathView, Problem } from "../../model/node.ts"
import { isLinkEndpoint, isRelayed, TUNNEL_PORT } from "../../model/tunnel/addresses.ts"
import { type TunnelPath, type TunnelPeerView, tunnelPathSchema } from "../../model/tunnel/schemas.ts"
import { pathText } from "../../model/tunnel/usage.ts"
import { type ObservedPeer, splitEndpoint } from "../../model/tunnel/wireguard.ts"
import { needsTraversal, relayOf, type Topology, type TunnelPeer } from "../../overlay/tunnel/topology.ts"
import { type Path, RANK, rankOf } from "./pair-paths.ts"

/** A peer without a session counts as down after this time, which includes WireGuard's first retry. */
const CONNECTING_MAX_MS = 6_000

export interface PeerStatus {
  peer: TunnelPeer
  observed: ObservedPeer
  /** How long the active peer has been without a session; null: it has one. */
  waitedMs: number | null
  /** Whether an answer of the peer has shown that it keeps the session. */
  isConfirmed: boolean
  loss: "all" | "full-size" | null
  passesFullSize: boolean
  /** The path that answers probes. */
  chosen: Path | null
  /** Why no TLS link to the peer could be opened. */
  linkFailure: string | null
  /** Handshakes since the daemon started. */
  handshakes: number
}

export function pathOf({ peer, observed, waitedMs, loss }: PeerStatus): TunnelPath {
  if (!peer.active) return "idle"
  if (waitedMs !== null) return waitedMs < CONNECTING_MAX_MS ? "connecting" : "down"
  if (loss === "all") return "down"
  return rankOf({ endpoint: observed.endpoint ?? "" }) === RANK.direct ? "direct" : "relay"
}

export function isConnected(status: PeerStatus): boolean {
  const path = pathOf(status)
  return (path === "direct" || path === "relay") && status.isConfirmed
}

/** Whether a packet that is sent now may be lost, and a later one will probably arrive. */
export function isSettling(status: PeerStatus): boolean {
  const path = pathOf(status)
  return status.peer.alive && path !== "idle" && path !== "down" && !isConnected(status)
}

/** The server at which the peer's endpoint is: a relay, or the server's end of a TLS link. */
function relayName(topology: Topology, { peer, observed }: PeerStatus): string | null {
  const endpoint = observed.endpoint ?? ""
  if (isLinkEndpoint(endpoint)) return peer.isServer ? peer.name : topology.self.name
  const id = (isRelayed(endpoint) ? relayOf(topology, endpoint) : topology.relays[0])?.id
  return topology.peers.find((each) => each.id === id)?.name ?? null
}

function usesTls({ observed: { endpoint }, chosen }: PeerStatus): boolean {
  return isLinkEndpoint(endpoint ?? "") || (chosen?.endpoint === endpoint && chosen.overLink !== null)
}

export function peerView(topology: Topology, status: PeerStatus): TunnelPeerView {
  const { endpoint, lastHandshake, receivedBytes, sentBytes } = status.observed
  const path = pathOf(status)
  return {
    node: status.peer.name,
    address: status.peer.tunnel.address,
    path,
    relay: path === "relay" ? relayName(topology, status) : null,
    ...(path === "relay" && usesTls(status) && { tls: true }),
    endpoint: rankOf({ endpoint: endpoint ?? "" }) === RANK.direct ? endpoint : null,
    lastHandshake: lastHandshake === 0 ? null : new Date(lastHandshake).toISOString(),
    receivedBytes,
    sentBytes,
  }
}

/** The tunnel's part of the path to a node of a shared network. */
export interface TunnelPair {
  view: PathView
  /** Whether the direct path passes NAT; null without one. */
  isTranslated: boolean | null
  /** The faults that the tunnel works around. */
  warnings: Problem[]
}

export function tunnelPair(topology: Topology, status: PeerStatus): TunnelPair {
  const { node, path, relay: via, tls, endpoint } = peerView(topology, status)
  const kinds = { direct: "wireguard", relay: tls ? "tls" : "relay", connecting: "connecting" } as const
  const kind = path === "down" || path === "idle" ? "none" : kinds[path]
  const cause = kind === "none" ? diagnose(topology, status) : path === "relay" ? whyRelayed(topology, status) : null
  const why = cause && `${cause.why}: ${cause.hint}`
  const view = { node, kind, via, endpoint: path === "direct" ? endpoint : null, why } as const
  const { chosen, peer } = status
  const warnings = kind === "none" ? [] : problemsOf(topology, status, false)
  if (!chosen?.seen || rankOf(chosen) !== RANK.direct) return { view, warnings, isTranslated: null }
  const isOwn = (text: string, own: readonly string[]) => own.includes(splitEndpoint(text).address)
  const { address, addresses } = topology.self
  const isUntranslated = isOwn(chosen.endpoint, peer.interfaces) && isOwn(chosen.seen, [address, ...(addresses ?? [])])
  return { view, warnings, isTranslated: !isUntranslated }
}

/** `isFault`: an open port would give the pair a better path. */
function whyRelayed(topology: Topology, status: PeerStatus): { why: string; hint: string; isFault: boolean } {
  const { peer, observed, chosen } = status
  const names = `${topology.self.name} and ${peer.name}`
  const port = `UDP port ${TUNNEL_PORT}`
  if (usesTls(status) && isRelayed(observed.endpoint ?? "")) {
    const [end, relay] = [chosen?.overLink === "self" ? topology.self.name : peer.name, relayName(topology, status)]
    return { why: `no UDP passes between ${end} and ${relay}`, hint: `allow ${port} to ${relay}`, isFault: true }
  }
  if (peer.candidates.length === 0)
    return { why: `${names} have no address family in common`, hint: "give one of them both", isFault: false }
  if (needsTraversal(topology, peer))
    return { why: "no direct path passes both NATs", hint: `forward ${port} to one of the nodes`, isFault: false }
  const to = peer.nat ? topology.self.name : topology.self.nat ? peer.name : "one of them"
  return { why: `${port} does not pass between ${names}`, hint: `allow it, or forward it to ${to}`, isFault: true }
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
      peer: name,
    }),
  )
  const alive = statuses.filter(({ peer }) => peer.alive)
  const ofPeer = (status: PeerStatus) =>
    problemsOf(topology, status, isCutOff(status.peer.id)).map((problem) => ({ ...problem, peer: status.peer.name }))
  return [...missing, ...alive.flatMap(ofPeer)]
}

function problemsOf(topology: Topology, status: PeerStatus, isCutOff: boolean): Problem[] {
  const { name, mtu, narrowMtu } = status.peer
  if (pathOf(status) === "down") {
    const what = status.waitedMs === null ? `the tunnel to node ${name} is down` : `no handshake with node ${name}`
    const { why, hint } = diagnose(topology, status)
    return [{ code: "handshake_failed", message: `${what}: ${why}`, hint, level: isCutOff ? "error" : "warning" }]
  }
  const relayed = mtu > 0 && pathOf(status) === "relay" ? whyRelayed(topology, status) : null
  const way = isLinkEndpoint(status.observed.endpoint ?? "") ? "a TLS link" : pathText(peerView(topology, status))
  const detour = `frames to node ${name} go by ${way}: ${relayed?.why}`
  const problems: Problem[] = relayed?.isFault
    ? [{ code: "path_relayed", message: detour, hint: relayed.hint, level: "warning" }]
    : []
  if (status.loss !== "full-size") return problems
  const remedy = narrowMtu === null ? "" : `; ${narrowRemedyText(narrowMtu)}`
  const message = `full-size frames (MTU ${mtu}) in the tunnel to node ${name} are lost, small ones pass${remedy}`
  const hint = "set the MTU of the network between the hosts on their underlay devices, and ovl follows"
  return [...problems, { code: "tunnel_mtu", message, hint, level: "warning" }]
}

/** WireGuard counts handshake messages as bytes, which shows the direction that fails. */
function diagnose(topology: Topology, status: PeerStatus): { why: string; hint: string } {
  const { peer, linkFailure } = status
  if (peer.candidates.length === 0 && peer.findsPath) {
    const why = "the nodes have no address family in common, and no server reaches both"
    return { why, hint: "give a server addresses of both families" }
  }
  if (needsTraversal(topology, peer)) return diagnoseRelay(relayName(topology, status))
  const { why, hint } = diagnoseDirect(topology, status)
  return { why: linkFailure === null ? why : `${why}, and there is no TLS link: ${linkFailure}`, hint }
}

function diagnoseDirect(topology: Topology, { peer, observed }: PeerStatus): { why: string; hint: string } {
  const self = topology.self.name
  const allow = (from: string, to: string) => `allow UDP port ${TUNNEL_PORT} from ${from} to ${to}`
  const { endpoint, lastHandshake, receivedBytes, sentBytes } = observed
  if (endpoint === null)
    return { why: "it is behind NAT, and nothing has arrived from it", hint: allow(peer.name, self) }
  if (rankOf({ endpoint }) !== RANK.direct)
    return { why: "no answer comes, directly or through a server", hint: `${allow(self, peer.name)} and back` }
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
