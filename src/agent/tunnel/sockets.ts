/** The sockets of hellos and of probes for direct paths. */
import { messageOf, OvlError } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import type { OpenSocket, PacketSockets } from "../../kernel/kernel.ts"
import { isErrno } from "../../linux/errno.ts"
import type { NodeRecord } from "../../model/node.ts"
import { HELLO_PORT, TUNNEL_DEVICE, TUNNEL_PORT } from "../../model/tunnel/addresses.ts"
import { formatEndpoint, splitEndpoint } from "../../model/tunnel/wireguard.ts"
import { PROBE_MAGIC } from "./messages.ts"

const PROBE_BUFFER_BYTES = 131_072

export interface TunnelSocketsOptions {
  onHello: (bytes: Uint8Array, address: string) => void
  onProbe: (bytes: Uint8Array, endpoint: string) => void
  sockets: PacketSockets
  log: Log
}

export class TunnelSockets {
  readonly #o: TunnelSocketsOptions
  #hellos: { address: string; socket: OpenSocket } | null = null
  #probes: OpenSocket | null = null

  constructor(options: TunnelSocketsOptions) {
    this.#o = options
  }

  /** Opens what the node needs now. Call when its tunnel address is on the device. */
  async ensure({ tunnel, nat }: NodeRecord): Promise<void> {
    if (nat) this.#probes ??= this.#openProbes()
    if (!tunnel || tunnel.address === this.#hellos?.address) return
    const socket = await explainPortInUse({ name: TUNNEL_DEVICE, port: HELLO_PORT }, () =>
      this.#o.sockets.bindUdp(tunnel.address, HELLO_PORT, this.#o.onHello),
    )
    this.#hellos?.socket.close()
    this.#hellos = { address: tunnel.address, socket }
  }

  #openProbes(): OpenSocket {
    return this.#o.sockets.captureUdp({
      family: 4,
      port: TUNNEL_PORT,
      words: [{ offset: 0, value: PROBE_MAGIC }],
      bufferBytes: PROBE_BUFFER_BYTES,
      onPacket: (payload, source, port) => this.#o.onProbe(payload, formatEndpoint(source!.join("."), port)),
      onFailed: (error) => {
        this.#probes = null
        this.#o.log.warn("cannot receive probes for direct paths, will retry", { why: messageOf(error) })
      },
    })
  }

  sendHello(address: string, payload: Uint8Array): void {
    if (this.#hellos) this.#o.sockets.sendUdp(this.#hellos.address, address, HELLO_PORT, payload)
  }

  sendProbe(endpoint: string, payload: Uint8Array, ttl?: number): void {
    const { address, port } = splitEndpoint(endpoint)
    this.#o.sockets.sendUdpFromPort(TUNNEL_PORT, address, port, payload, ttl)
  }

  close(): void {
    this.#hellos?.socket.close()
    this.#probes?.close()
    this.#hellos = this.#probes = null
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
