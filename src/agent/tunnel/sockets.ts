/** Opens and closes the sockets for hellos and for path probes. */
import { messageOf, OvlError } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import type { OpenSocket, PacketSockets, SendOptions } from "../../kernel/kernel.ts"
import { isErrno, isShortage } from "../../linux/errno.ts"
import { type Family, familyOf, ipBytes, ipText } from "../../model/addresses/ip.ts"
import { candidateAddresses } from "../../model/nodes/node-addresses.ts"
import { HELLO_PORT, TUNNEL_DEVICE, TUNNEL_PORT } from "../../model/tunnel/addresses.ts"
import { PROBE_MAGIC } from "../../model/tunnel/passthrough.ts"
import { formatEndpoint, splitEndpoint } from "../../model/tunnel/wireguard.ts"
import type { Topology } from "../../overlay/tunnel/topology.ts"

type UdpCapture = ReturnType<PacketSockets["captureUdp"]>

const PROBE_BUFFER_BYTES = 262_144

export interface ProbeOptions extends SendOptions {
  /** The source port. Default: WireGuard's. */
  port?: number
}

export interface TunnelSocketsOptions {
  onHello: (bytes: Uint8Array, address: string) => void
  /** Called with each path probe that arrives. `destination` is null for IPv6. */
  onProbe: (bytes: Uint8Array, endpoint: string, destination: string | null) => void
  sockets: PacketSockets
  log: Log
}

export class TunnelSockets {
  #hellos: { address: string; socket: OpenSocket } | null = null
  readonly #probes = new Map<Family, UdpCapture>()

  constructor(private readonly deps: TunnelSocketsOptions) {}

  /** Opens the sockets that the node needs now. Call when the node's tunnel address is on the device. */
  async ensure({ self }: Topology): Promise<void> {
    const { tunnel } = self
    const families = [4 as const, ...candidateAddresses(self).map(familyOf)]
    for (const family of families) if (!this.#probes.has(family)) this.#probes.set(family, this.#openProbes(family))
    if (!tunnel || tunnel.address === this.#hellos?.address) return
    const socket = await explainPortInUse({ name: TUNNEL_DEVICE, port: HELLO_PORT }, () =>
      this.deps.sockets.bindUdp(tunnel.address, HELLO_PORT, this.deps.onHello),
    )
    this.#hellos?.socket.close()
    this.#hellos = { address: tunnel.address, socket }
  }

  #openProbes(family: Family): UdpCapture {
    return this.deps.sockets.captureUdp({
      family,
      port: TUNNEL_PORT,
      words: [{ offset: 0, value: PROBE_MAGIC }],
      bufferBytes: PROBE_BUFFER_BYTES,
      onPacket: (payload, { source, sourcePort, destination }) =>
        this.deps.onProbe(payload, formatEndpoint(ipText(source), sourcePort), destination && ipText(destination)),
      onFailed: (error) => {
        this.#probes.delete(family)
        this.deps.log.warn("cannot receive probes of the tunnel's paths, will retry", { why: messageOf(error) })
      },
    })
  }

  sendHello(address: string, payload: Uint8Array, device?: string): void {
    if (!this.#hellos) return
    const from = this.#hellos.address
    if (!isShortage(this.deps.sockets.sendUdp(from, address, HELLO_PORT, payload, device)) || device) return
    this.#probes.get(4)?.send(HELLO_PORT, { from: ipBytes(from), to: ipBytes(address), port: HELLO_PORT, payload })
  }

  sendProbe(endpoint: string, payload: Uint8Array, { port: ownPort = TUNNEL_PORT, ...options }: ProbeOptions): void {
    const { address, port } = splitEndpoint(endpoint)
    if (!isShortage(this.deps.sockets.sendUdpFromPort(ownPort, address, port, payload, options))) return
    const datagram = { to: ipBytes(address), port, payload, ttl: options.ttl, mayFragment: true } as const
    const capture = this.#probes.get(familyOf(address))
    // The host may lack the address `from`, as behind NAT.
    if (!options.from || capture?.send(ownPort, { ...datagram, from: ipBytes(options.from) }))
      capture?.send(ownPort, datagram)
  }

  close(): void {
    this.#hellos?.socket.close()
    this.#hellos = null
    for (const socket of this.#probes.values()) socket.close()
    this.#probes.clear()
  }
}

/** Runs a step that binds the port for the device `name`. Errors: tunnel_failed in place of EADDRINUSE. */
export async function explainPortInUse<T>(
  { name, port }: { name: string; port: number },
  step: () => T | Promise<T>,
): Promise<T> {
  try {
    return await step()
  } catch (cause) {
    if (!isErrno(cause, "EADDRINUSE")) throw cause
    throw new OvlError("tunnel_failed", `${name}: UDP port ${port} is in use`, {
      hint: `stop the program that has it: ss -ulpn 'sport = ${port}'`,
      cause,
    })
  }
}
