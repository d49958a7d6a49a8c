/** Sends and receives probes; an interface, so that tests can replace it. */
import { release } from "node:os"
import { asOvlError, tryOr } from "../../base/errors.ts"
import { VXLAN_PORT } from "../../base/limits.ts"
import { isReleaseAtLeast } from "../../base/version.ts"
import type { ProbeLog } from "../../kernel/kernel.ts"
import { isShortage } from "../../linux/errno.ts"
import {
  type DeliveryWatch,
  openUdpCapture,
  sendUnfragmented,
  splitUdpPacket,
  type UdpCapture,
  type UdpCaptureOptions,
  watchVxlan,
} from "../../linux/net/ip-sockets.ts"
import { FAMILIES } from "../../packets/fields.ts"
import { PROBE_BUFFER_BYTES } from "./limits.ts"
import type { Log } from "../../base/log.ts"
import { type Family, familyOf, ipBytes, ipText } from "../../model/addresses/ip.ts"
import { PAYLOAD_AT, PROBE_WORDS } from "../../model/diagnostics/probe-packet.ts"
import { SECURE_VXLAN_PORT } from "../../model/tunnel/addresses.ts"

/** The frames of workloads on one path whose payload has from `min` to `max` bytes. */
export interface FramePattern {
  from: string
  to: string
  port: number
  min: number
  max: number
}

export interface ProbeSocket {
  /** Sends a probe. Returns null on success, else the kernel's error. Never throws. */
  send(from: string, to: string, payload: Uint8Array, port?: number, isBatch?: boolean): string | null
  /** True if probes of the address's family can be received. */
  canReceive(address: string): boolean
  /** Watches for frames that arrive behind this host's firewall. Returns null if that is not possible. */
  watchFrames(pattern: FramePattern): DeliveryWatch | null
  close(): void
}

/** Receives a probe. `port` is its destination port, by default that of plain VXLAN. */
export type OnProbePacket = (payload: Uint8Array, source: string, port?: number) => void

type Filter = Pick<UdpCaptureOptions, "port" | "otherPort" | "words">

const PATH_PROBES: Filter = { port: VXLAN_PORT, otherPort: SECURE_VXLAN_PORT, words: PROBE_WORDS }

/**
 * Whether the kernel cuts a merged UDP packet that arrives for a VXLAN socket (udp_unexpected_gso). A wireguard-go with
 * offloads delivers such packets. Linux 6.9 does; only some stable releases before it do.
 */
export function cutsMergedVxlan(kernel = release()): boolean {
  return isReleaseAtLeast(kernel, "6.9")
}

/**
 * Sends a probe without fragmenting it. Like a new connection of a workload, it has a source port of its own. A daemon
 * that cannot get a socket sends by `capture`, so that other nodes do not take its shortage for a fault of the path.
 */
function sendProbe(
  capture: UdpCapture | undefined,
  ...[from, to, payload, port = VXLAN_PORT, isBatch]: Parameters<ProbeSocket["send"]>
) {
  if (familyOf(from) !== familyOf(to)) return "EAFNOSUPPORT"
  try {
    const datagram = { from: ipBytes(from), to: ipBytes(to), port, payload }
    const refusal = sendUnfragmented(datagram, isBatch)
    return capture && !isBatch && isShortage(refusal) ? capture.send(port, datagram) : refusal
  } catch (error) {
    return asOvlError(error).message
  }
}

/**
 * Opens the raw sockets for probes. Never throws: a family whose socket cannot be opened is logged and not received.
 * While `probeLog` is active, it receives the probes in their place.
 */
export function openProbeSocket(
  onPacket: OnProbePacket,
  log: Pick<Log, "info">,
  { filter = PATH_PROBES, probeLog }: { filter?: Filter; probeLog?: ProbeLog },
): ProbeSocket {
  const captures = new Map<Family, UdpCapture>()
  for (const family of FAMILIES) {
    const failed = (error: unknown) => {
      captures.get(family)?.close()
      captures.delete(family)
      log.info("cannot receive probes from other nodes", { family, why: asOvlError(error).message })
    }
    try {
      captures.set(
        family,
        openUdpCapture({
          family,
          ...filter,
          bufferBytes: PROBE_BUFFER_BYTES,
          onPacket: (payload, { source, port }) => onPacket(payload, ipText(source), port),
          onFailed: failed,
        }),
      )
    } catch (error) {
      failed(error)
    }
  }
  probeLog?.listen({
    bufferBytes: PROBE_BUFFER_BYTES,
    onPacket(packet) {
      const { payload, ends } = splitUdpPacket(packet)
      if (ends.port === filter.port || ends.port === filter.otherPort) onPacket(payload, ipText(ends.source), ends.port)
    },
    onActive(isActive) {
      for (const capture of captures.values()) capture.setPaused(isActive)
    },
  })
  return {
    send: (from, to, ...rest) => sendProbe(captures.get(familyOf(to)), from, to, ...rest),
    canReceive: (address) => captures.has(familyOf(address)),
    watchFrames({ from, to, port, min, max }) {
      const sizes = { minBytes: PAYLOAD_AT + min, maxBytes: PAYLOAD_AT + max }
      return tryOr(null, () => watchVxlan({ from: ipBytes(from), to: ipBytes(to), port, ...sizes }))
    },
    close: () => {
      probeLog?.listen(null)
      for (const capture of captures.values()) capture.close()
      captures.clear()
    },
  }
}
