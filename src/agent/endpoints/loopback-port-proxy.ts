/**
 * Published ports on ::1. The kernel accepts packets for ::1 only on `lo` (ip6_rcv_core in net/ipv6/ip6_input.c) and
 * has no counterpart of IPv4's route_localnet, so they cannot be translated. The daemon listens there and forwards.
 *
 * For Docker's containers the daemon also takes the place of Docker's proxy. It forwards the IPv6 clients of a
 * container without IPv6. And it listens on the port's other addresses, so that Docker refuses the port to containers
 * on its bridges.
 */
import { createSocket, type Socket as UdpSocket } from "node:dgram"
import { connect, createServer, type Server, type Socket } from "node:net"
import { type Clock, Timer } from "../../base/clock.ts"
import { messageOf } from "../../base/errors.ts"
import { serveUdp, type UdpClient } from "../../linux/net/udp-server.ts"
import type { PublishedPort } from "../../model/kernel/firewall.ts"
import { ANY_ADDRESS, IPV6_LOOPBACK, coversAddress } from "../../model/ports/port-mapping.ts"
import { STANDBY_PORT, TUNNEL_PORT } from "../../model/tunnel/addresses.ts"
import type { AgentContext } from "../components.ts"
import { type Family, familyOf, ipBytes } from "../../model/addresses/ip.ts"

/** Maximum number of ports proxied on ::1. Each needs a socket, so long ranges such as TURN's are not proxied. */
export const LOOPBACK_PORTS_MAX = 2_048
const LOOPBACK_RANGE_MAX_PORTS = 1_024
/** The limits of simultaneous TCP connections and UDP flows for one port. */
const LOOPBACK_CONNECTIONS_PER_PORT_MAX = 512
const LOOPBACK_FLOWS_MAX = 512
/** The kernel's timeout for a UDP flow with traffic both ways (nf_conntrack_udp_timeout_stream). */
const LOOPBACK_FLOW_IDLE_MS = 120_000

interface Listener {
  close(): void
}

interface Forwarding {
  protocol: "tcp" | "udp"
  host: string
  port: number
  to: { host: string; port: number }
}

export type LoopbackPortProxyOptions = Pick<AgentContext, "clock" | "log">

export class LoopbackPortProxy {
  readonly #listeners = new Map<string, Listener>()
  /** Failures that were logged already, by forwarding. */
  readonly #logged = new Set<string>()
  #loggedTooMany = false

  constructor(private readonly deps: LoopbackPortProxyOptions) {}

  /** Forwards exactly these ports. A port that was in use is tried again with the next call. */
  update(published: readonly PublishedPort[], hasTunnel = false): void {
    // The listeners for IPv4 get no clients, so they are the first to be left out.
    const forwardings = ([6, 4] as const)
      .flatMap((family) => published.flatMap((port) => forwardingsOf(port, family)))
      .filter((each) => !(hasTunnel && isWireguardPort(each)))
    const wanted = new Map(
      forwardings.slice(0, LOOPBACK_PORTS_MAX).map((forwarding) => [keyOf(forwarding), forwarding]),
    )
    const tooMany = forwardings.length > LOOPBACK_PORTS_MAX
    if (tooMany && !this.#loggedTooMany)
      this.deps.log.warn("too many published ports for ::1", { ports: forwardings.length, max: LOOPBACK_PORTS_MAX })
    this.#loggedTooMany = tooMany
    for (const key of this.#logged) if (!wanted.has(key)) this.#logged.delete(key)
    for (const [key, listener] of this.#listeners) if (!wanted.has(key)) this.#close(key, listener)
    for (const [key, forwarding] of wanted) if (!this.#listeners.has(key)) this.#open(key, forwarding)
  }

  close(): void {
    for (const [key, listener] of this.#listeners) this.#close(key, listener)
  }

  #close(key: string, listener: Listener): void {
    this.#listeners.delete(key)
    listener.close()
  }

  #open(key: string, forwarding: Forwarding): void {
    const failed = (error: unknown) => {
      const listener = this.#listeners.get(key)
      if (listener) this.#close(key, listener)
      if (this.#logged.has(key)) return
      this.#logged.add(key)
      const { host, port } = forwarding
      this.deps.log.warn("cannot listen for a published port", { host, port, why: messageOf(error) })
    }
    try {
      const isTcp = forwarding.protocol === "tcp"
      this.#listeners.set(key, isTcp ? openTcp(forwarding, failed) : openUdp(forwarding, this.deps.clock))
    } catch (error) {
      failed(error)
    }
  }
}

/** WireGuard binds its ports on all addresses, which a socket on ::1 would prevent. */
function isWireguardPort({ protocol, port }: Forwarding): boolean {
  return protocol === "udp" && (port === TUNNEL_PORT || port === STANDBY_PORT)
}

function keyOf({ protocol, host, port, to }: Forwarding): string {
  return `${protocol} ${host} ${port} ${to.host} ${to.port}`
}

/** Returns the forwardings of one family. They are empty if the port has no address of that family. */
function forwardingsOf(published: PublishedPort, family: Family): Forwarding[] {
  const { protocol, address, hostPort, port, count, to, to6, isOfDocker } = published
  const host = isOfDocker ? (address ?? ANY_ADDRESS[family]) : IPV6_LOOPBACK
  const target = (family === 6 && to6) || (isOfDocker && to)
  if (!target || count > LOOPBACK_RANGE_MAX_PORTS || familyOf(host) !== family) return []
  if (!coversAddress(address, host)) return []
  return Array.from({ length: count }, (_, n) => ({
    protocol,
    host,
    port: hostPort + n,
    to: { host: target, port: port + n },
  }))
}

function openTcp({ host, port, to }: Forwarding, failed: (error: Error) => void): Listener {
  const sockets = new Set<Socket>()
  const server: Server = createServer({ allowHalfOpen: true }, (near) => {
    const upstream = connect({ ...to, allowHalfOpen: true })
    for (const [one, other] of [
      [near, upstream],
      [upstream, near],
    ] as const) {
      sockets.add(one)
      one.on("error", () => other.destroy())
      one.on("close", () => {
        sockets.delete(one)
        if (!one.readableEnded) other.destroy()
      })
      one.pipe(other)
    }
  })
  server.maxConnections = LOOPBACK_CONNECTIONS_PER_PORT_MAX
  server.on("error", failed)
  server.listen({ host, port, ipv6Only: familyOf(host) === 6 })
  return {
    close() {
      server.close()
      for (const socket of sockets) socket.destroy()
    },
  }
}

interface Flow {
  socket: UdpSocket
  idle: Timer
}

/** Each client has its own socket towards the workload, closed after LOOPBACK_FLOW_IDLE_MS without traffic. */
function openUdp({ host, port, to }: Forwarding, clock: Clock): Listener {
  const flows = new Map<string, Flow>()
  const end = (key: string) => {
    const flow = flows.get(key)
    flows.delete(key)
    flow?.idle.cancel()
    flow?.socket.close()
  }
  const flowOf = ({ key, reply }: UdpClient): Flow | null => {
    const known = flows.get(key)
    if (known) return known
    if (flows.size >= LOOPBACK_FLOWS_MAX) return null
    const flow: Flow = { socket: createSocket(`udp${familyOf(to.host)}`), idle: new Timer(clock, () => end(key)) }
    flow.socket.on("message", (answer, from) => {
      // The socket receives on all host addresses: accept only packets of the workload, so that nobody else can answer
      // for it.
      if (from.address !== to.host || from.port !== to.port) return
      flow.idle.set(LOOPBACK_FLOW_IDLE_MS)
      reply(answer)
    })
    // ICMP port unreachable: the flow is over.
    flow.socket.on("error", () => end(key))
    flows.set(key, flow)
    return flow
  }
  const near = serveUdp(ipBytes(host), port, (request, client) => {
    const flow = flowOf(client)
    if (flow === null) return
    flow.idle.set(LOOPBACK_FLOW_IDLE_MS)
    flow.socket.send(request, to.port, to.host)
  })
  return {
    close() {
      for (const key of [...flows.keys()]) end(key)
      near.close()
    },
  }
}
