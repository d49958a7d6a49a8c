/** Sends and receives probes by raw sockets; an interface, so that tests can replace it. */
import { asOvlError } from "../../base/errors.ts"
import { VXLAN_PORT } from "../../base/limits.ts"
import { openUdpCapture, sendUnfragmented, type UdpCaptureOptions } from "../../linux/ip-sockets.ts"
import { PROBE_BUFFER_BYTES } from "./limits.ts"
import type { Log } from "../../base/log.ts"
import { type Family, familyOf, ipBytes, ipText } from "../../model/addresses/ip.ts"
import { PROBE_WORDS } from "../../model/diagnostics/probe-packet.ts"
import type { DatagramReader } from "../../linux/readable.ts"

export interface ProbeSocket {
  /** Null if sent, else the kernel's error. Never throws. */
  send(from: string, to: string, payload: Uint8Array): string | null
  /** True if probes of the address's family can be received. */
  canReceive(address: string): boolean
  close(): void
}

export type OnProbePacket = (payload: Uint8Array, source: string) => void

type Filter = Pick<UdpCaptureOptions, "port" | "words">

/** As `ProbeSocket.send`. */
export function sendProbe(from: string, to: string, payload: Uint8Array, port = VXLAN_PORT): string | null {
  if (familyOf(from) !== familyOf(to)) return "EAFNOSUPPORT"
  try {
    return sendUnfragmented({ from: ipBytes(from), to: ipBytes(to), port, payload })
  } catch (error) {
    return asOvlError(error).message
  }
}

/** Never throws: without IPv6 or raw sockets, probes of that family are not received, and the log says so. */
export function openProbeSocket(
  onPacket: OnProbePacket,
  log: Pick<Log, "info">,
  filter: Filter = { port: VXLAN_PORT, words: PROBE_WORDS },
): ProbeSocket {
  const unavailable = new Set<Family>()
  const captures = ([4, 6] as const).flatMap((family): DatagramReader[] => {
    const failed = (error: unknown) => {
      unavailable.add(family)
      log.info("cannot receive probes from other nodes", { family, why: asOvlError(error).message })
    }
    try {
      return [
        openUdpCapture({
          family,
          ...filter,
          bufferBytes: PROBE_BUFFER_BYTES,
          onPacket: (payload, { source }) => onPacket(payload, ipText(source)),
          onFailed: failed,
        }),
      ]
    } catch (error) {
      failed(error)
      return []
    }
  })
  return {
    send: sendProbe,
    canReceive: (address) => !unavailable.has(familyOf(address)),
    close: () => {
      for (const capture of captures) capture.close()
    },
  }
}
