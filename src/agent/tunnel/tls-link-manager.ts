/** Manages a node's TLS links: the links that it opens to servers and, on a server, the links from other nodes. */
import { messageOf, OvlError } from "../../base/errors.ts"
import { counter, gauge, type Measure } from "../../base/measures.ts"
import { ipBytes } from "../../model/addresses/ip.ts"
import type { ClusterState, ChangeBatch } from "../../model/cluster-state.ts"
import { LINK_PORTS, linkAddress, STANDBY_PORT, TUNNEL_PORT } from "../../model/tunnel/addresses.ts"
import { LinkPump } from "../../transport/links/link-pump.ts"
import { LinkedPeer, type Opener } from "../../transport/links/linked-peer.ts"
import { isDevice } from "../../transport/links/packet-batch.ts"
import type { LinkCarrier } from "../../transport/links/packet-link.ts"
import type { CallContext, ConnectOptions, Publisher } from "../../transport/peer.ts"
import { peerBusy, protocolViolation } from "../../transport/session/session-errors.ts"
import { type AgentContext, touches } from "../components.ts"
import type { ConnectServer } from "../servers/server-dialer.ts"
import { type AttachedLink, TlsLinkDialer } from "./tls-link-dialer.ts"
import type { TlsLinks } from "./tls-links.ts"

/** A server accepts TLS links from at most this many nodes. Each node costs four file descriptors. */
const LINKED_PEERS_MAX = 1_024

export interface TlsLinkManagerOptions extends Pick<AgentContext, "nodeId" | "clock" | "random" | "log"> {
  clusterState: Pick<ClusterState, "nodes">
  connectServer: ConnectServer
  /** Tests override WireGuard's ports here, and the limit of linked nodes with `peersMax`. */
  wireguardPorts?: readonly [main: number, standby: number]
  peersMax?: number
}

export class TlsLinkManager implements TlsLinks {
  readonly #wireguardPorts: readonly [number, number]
  readonly #pump = new LinkPump()
  /** The peers that have a link, by node id. `address` is the peer's tunnel address. */
  readonly #peers = new Map<string, { address: string; peer: LinkedPeer }>()
  readonly #dialers = new Map<string, TlsLinkDialer>()
  /** The accepted links by call context, which stays the same object for the life of a connection. */
  readonly #accepted = new WeakMap<CallContext, AttachedLink>()

  constructor(private readonly deps: TlsLinkManagerOptions) {
    this.#wireguardPorts = deps.wireguardPorts ?? [TUNNEL_PORT, STANDBY_PORT]
  }

  keep(serverIds: ReadonlySet<string>): void {
    for (const [id, dialer] of this.#dialers) {
      if (serverIds.has(id)) continue
      this.#dialers.delete(id)
      dialer.close()
    }
    for (const id of serverIds) if (!this.#dialers.has(id) && id !== this.deps.nodeId) this.#dial(id)
  }

  endpoint(nodeId: string, port: number): string | null {
    const device = this.#wireguardPorts.indexOf(port)
    return isDevice(device) ? (this.#peers.get(nodeId)?.peer.endpoint(device) ?? null) : null
  }

  failure(serverId: string): string | null {
    return this.#dialers.get(serverId)?.failure ?? null
  }

  close(): void {
    this.keep(new Set())
    for (const { peer } of this.#peers.values()) endLinks(peer)
  }

  /** Ends the links of nodes that have left the cluster or the tunnel, or have another address in it. */
  applyBatch({ snapshot, changes }: ChangeBatch): void {
    if (this.#peers.size === 0 || !(snapshot || touches(changes, "node"))) return
    for (const [id, { address, peer }] of this.#peers) {
      const now = this.#addressOrRefusal(id)
      if (now !== address) endLinks(peer, now instanceof OvlError ? now : undefined)
    }
  }

  /** Accepts a link that another node requests with LINK_METHOD. Errors: tunnel_failed, peer_busy. */
  accept(context: CallContext, publisher: Publisher): void {
    const nodeId = context.peer?.nodeId ?? ""
    const { peersMax = LINKED_PEERS_MAX } = this.deps
    if (!this.#peers.has(nodeId) && this.#peers.size >= peersMax)
      throw peerBusy(`the server has reached its limit of ${peersMax} TLS links`)
    const link = this.#attach(nodeId, "peer", publisher)
    this.#accepted.set(context, link)
    publisher.onClose(() => {
      this.#accepted.delete(context)
      link.detach()
    })
    publisher.send(this.#pump.writer.finish(0))
  }

  /** Handles a batch of packets that a peer has posted as LINK_POST_KIND. Errors: protocol_violation. */
  posted(bytes: Uint8Array, context: CallContext): void {
    const link = this.#accepted.get(context)
    if (!link) throw protocolViolation("packets on a connection without a link")
    link.receive(bytes)
  }

  measures(): Measure[] {
    if (!this.deps.clusterState.nodes.get(this.deps.nodeId)?.tunnel) return []
    const { sentBytes, receivedBytes, droppedPackets } = this.#pump.counters
    const links = this.#peers.values().reduce((sum, { peer }) => sum + peer.links.size, 0)
    return [
      gauge("ovl_tunnel_links", "Open TLS links", links),
      counter("ovl_tunnel_link_sent_bytes_total", "Bytes sent over TLS links", sentBytes),
      counter("ovl_tunnel_link_received_bytes_total", "Bytes received over TLS links", receivedBytes),
      counter("ovl_tunnel_link_dropped_packets_total", "Packets dropped at the queues of TLS links", droppedPackets),
    ]
  }

  #dial(serverId: string): void {
    const connect = async (options: Pick<ConnectOptions, "limits">) => {
      this.#addressOf(serverId)
      return this.deps.connectServer(serverId, options)
    }
    const attach = (carrier: LinkCarrier) => this.#attach(serverId, "self", carrier)
    this.#dialers.set(serverId, new TlsLinkDialer({ ...this.deps, serverId, connect, attach }))
  }

  /** Adds a link to a peer. The peer's loopback sockets are opened with its first link and closed with its last. */
  #attach(nodeId: string, opener: Opener, carrier: LinkCarrier): AttachedLink {
    const address = this.#addressOf(nodeId)
    const peer = this.#peers.get(nodeId)?.peer ?? this.#addPeer(nodeId, address)
    const link = peer.add(opener, carrier)
    const isCurrent = () => peer.links.get(opener) === link
    return {
      receive: (message) => {
        if (isCurrent() && link.receive(message)) this.#pump.request(peer)
      },
      detach: () => {
        if (!isCurrent()) return
        peer.remove(opener)
        if (peer.links.size > 0) return
        this.#peers.delete(nodeId)
        peer.close()
      },
    }
  }

  #addPeer(nodeId: string, address: string): LinkedPeer {
    const ports = { socketPorts: LINK_PORTS, wireguardPorts: this.#wireguardPorts }
    const loopback = linkAddress(address)
    try {
      const peer = new LinkedPeer({ ...ports, address: ipBytes(loopback), pump: this.#pump, clock: this.deps.clock })
      this.#peers.set(nodeId, { address, peer })
      return peer
    } catch (cause) {
      const message = `${this.#nameOf(this.deps.nodeId)} cannot open a UDP socket on ${loopback}: ${messageOf(cause)}`
      throw new OvlError("tunnel_failed", message, { hint: "check that its interface lo is up", cause })
    }
  }

  /** Returns the peer's tunnel address. Errors: tunnel_failed. */
  #addressOf(nodeId: string): string {
    const address = this.#addressOrRefusal(nodeId)
    if (address instanceof OvlError) throw address
    return address
  }

  /** Returns the peer's tunnel address, or an error unless both nodes are in the cluster and have a tunnel. */
  #addressOrRefusal(nodeId: string): string | OvlError {
    const { nodes } = this.deps.clusterState
    for (const id of [nodeId, this.deps.nodeId]) {
      const node = nodes.get(id)
      if (node?.state !== "member") return refusal(`${this.#nameOf(id)} is not a node of the cluster`)
      if (!node.tunnel) return refusal(`${node.name} has no WireGuard tunnel`)
    }
    return nodes.get(nodeId)!.tunnel!.address
  }

  #nameOf(nodeId: string): string {
    return this.deps.clusterState.nodes.get(nodeId)?.name ?? `node ${nodeId}`
  }
}

function endLinks(peer: LinkedPeer, error?: OvlError): void {
  for (const { carrier } of [...peer.links.values()]) carrier.end(error)
}

function refusal(message: string): OvlError {
  return new OvlError("tunnel_failed", message, { hint: "see `ovl status` on that node" })
}
