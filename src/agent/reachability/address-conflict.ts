/**
 * Notices another machine that uses this node's address, from its ARP or neighbour discovery packets. The watch sends
 * nothing, and listens only while there is a symptom that a second machine could explain.
 */
import { Timer } from "../../base/clock.ts"
import { tryOr } from "../../base/errors.ts"
import type { OpenSocket } from "../../kernel/kernel.ts"
import { familyOf, ipBytes } from "../../model/addresses/ip.ts"
import type { FoundCause } from "../../model/diagnostics/sought-packet.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { compileFilter } from "../../packets/filter/compile.ts"
import { all, any, type Condition, isProtocol, match, not, OUTGOING } from "../../packets/filter/condition.ts"
import type { AgentContext } from "../components.ts"
import { deviceWithAddress } from "../underlay/choose-vtep.ts"
import { readMacText } from "../../packets/fields.ts"

/** How long the watch goes on after the last symptom, and how long a sighting counts. */
const WATCH_MS = 120_000
/** These offsets count from the Ethernet header (RFC 826, RFC 4861). */
const OFFSETS = { sourceMac: 6, arpSender: 28, ipv6Source: 22, icmpType: 54 } as const
const NEIGHBOUR_DISCOVERY = [135, 136]
const MAC_BYTES = 6

export class AddressConflict {
  readonly #timer: Timer
  #watch: { address: string; socket: OpenSocket } | null = null
  #seen: { cause: FoundCause; at: number } | null = null

  constructor(private readonly deps: Pick<AgentContext, "kernel" | "clock">) {
    this.#timer = new Timer(deps.clock, () => this.#stop())
  }

  /** The machine that has lately used the watched address, or null. */
  get cause(): FoundCause | null {
    return this.#seen && this.deps.clock.monotonic() - this.#seen.at < WATCH_MS ? this.#seen.cause : null
  }

  /** Starts or prolongs the watch. */
  watch(address: string): void {
    if (this.#timer.isClosed) return
    this.#timer.set(WATCH_MS)
    if (this.#watch?.address === address) return
    this.#stop()
    // A device that is gone or down cannot be watched, and is a cause that the search finds.
    const socket = tryOr(null, () => this.#listen(address))
    this.#watch = socket && { address, socket }
  }

  close(): void {
    this.#timer.close()
    this.#stop()
  }

  #listen(address: string): OpenSocket | null {
    const { kernel, clock } = this.deps
    const facts = kernel.hostFacts()
    const device = deviceWithAddress(facts, address)
    if (device === null || device === "lo") return null
    // Another interface of this host on the same link may send with this address too.
    const ownMacs = new Set(facts.links.map(({ name }) => kernel.observeInterface(HOST_NAMESPACE, name)?.mac))
    const onFrame = (frame: Uint8Array) => {
      const bytes = frame.subarray(OFFSETS.sourceMac, OFFSETS.sourceMac + MAC_BYTES)
      const mac = readMacText(bytes, 0)
      if (ownMacs.has(mac)) return
      const text = `another machine on ${device}, with the MAC ${mac}, uses the same address ${address}`
      this.#seen = {
        cause: { text, hint: `give the machine with the MAC ${mac} another address` },
        at: clock.monotonic(),
      }
    }
    const filter = compileFilter(all(not(OUTGOING), claimOf(address)), OFFSETS.sourceMac + MAC_BYTES)
    const onFailed = () => this.#stop()
    return kernel.sockets.listenFrames({ ns: HOST_NAMESPACE, device, filter, bufferBytes: 4_096, onFrame, onFailed })
  }

  #stop(): void {
    this.#watch?.socket.close()
    this.#watch = this.#seen = null
  }
}

/** Matches the frames by which a machine tells its neighbours that it has the address. */
function claimOf(address: string): Condition {
  const bytes = Buffer.from(ipBytes(address))
  const isAt = (offset: number) =>
    Array.from({ length: bytes.length / 4 }, (_, word) => match(offset + 4 * word, 4, bytes.readUInt32BE(4 * word)))
  if (familyOf(address) === 4) return all(isProtocol("arp", 0), ...isAt(OFFSETS.arpSender))
  const isDiscovery = any(NEIGHBOUR_DISCOVERY.map((type) => match(OFFSETS.icmpType, 1, type)))
  return all(isProtocol("icmp6", 0), isDiscovery, ...isAt(OFFSETS.ipv6Source))
}
