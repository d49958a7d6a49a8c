/** What the probes of egress and of published ports share: their results, their identities and their evidence. */
import type { Clock } from "../../base/clock.ts"
import type { Random } from "../../base/random.ts"
import type { FrameCapture, Kernel } from "../../kernel/kernel.ts"
import { ipText } from "../../model/addresses/ip.ts"
import { FORWARDING_RECORD_MS } from "../../model/diagnostics/forwarding.ts"
import type { FoundCause, SoughtPacket } from "../../model/diagnostics/sought-packet.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { readUint16, readUint32 } from "../../packets/fields.ts"
import { compileFilter } from "../../packets/filter/compile.ts"
import { isOfSeries } from "../../packets/filter/forwarding-probes.ts"
import { PROBE_PORTS, type ProbeId, readProbe } from "../../packets/forwarding-probe.ts"

const SNAPLEN_BYTES = 128
/** The most frames that one probe reads, so that a flood of imitated answers costs little. */
const FRAMES_MAX = 2_048
/** A probe that has taken longer than this, as in a stalled daemon, may have missed records that have expired. */
const PROBE_TIME_MAX_MS = FORWARDING_RECORD_MS / 2

export const NOT_RECORDING = "ovl's firewall rules are not in place"
const TOO_BUSY = "the host was too busy for the last probe"

/**
 * Where a probe has failed. `link`: the host has no route or no working bridge for users' packets. `host`: the host
 * drops all probes of the path. `filter`: the host drops one that a firewall for certain addresses or clients would drop
 * too. `answer`: the probe leaves the host, and its answer does not come back. `beyond`: the probe is lost outside.
 */
export type FailurePlace = "link" | "host" | "filter" | "answer" | "beyond"

export type Verdict =
  | { state: "working"; detail: string }
  | {
      state: "not_observed"
      detail: string
      /** True if the probe has passed this host, and only its further way is unknown. */
      hasPassed?: boolean
      isInconclusive?: boolean
    }
  | {
      state: "failing"
      detail: string
      place: FailurePlace
      /** The packets that the search for the cause follows. */
      packets: SoughtPacket[]
      /** The cause, if the probe itself has shown it. */
      cause?: FoundCause
    }

export type FailingVerdict = Extract<Verdict, { state: "failing" }>

export const working = (detail: string): Verdict => ({ state: "working", detail })

export function failing(place: FailurePlace, detail: string, packets: SoughtPacket[] = []): FailingVerdict {
  return { state: "failing", detail, place, packets }
}

export type ProbeKernel = Pick<Kernel, "forwarding" | "sockets" | "diagnostics">

/**
 * Hands out the identities of probes. The source ports are used in turn, so that the record of an answer has expired
 * before its port's next use.
 */
export class ProbeIds {
  #turn: number

  constructor(private readonly random: Random) {
    this.#turn = readUint16(random.bytes(2), 0)
  }

  /** Returns a function that hands out the identities of up to 256 probes which are sent together. */
  series(): () => ProbeId {
    const first = readUint32(this.random.bytes(4), 0)
    let count = 0
    return () => ({
      sourcePort: PROBE_PORTS[0] + (this.#turn++ % (PROBE_PORTS[1] - PROBE_PORTS[0] + 1)),
      nonce: (first ^ count++) >>> 0,
    })
  }
}

/** Returns why a probe that was sent at the monotonic time `sentAt` may have passed without a record, or null. */
export function whyUnrecorded({ kernel, clock }: { kernel: ProbeKernel; clock: Clock }, sentAt: number): string | null {
  if (!kernel.forwarding.isRecording()) return NOT_RECORDING
  if (kernel.forwarding.records("probes-overflow").length > 0) return "imitated probes have filled the kernel's records"
  return clock.monotonic() - sentAt > PROBE_TIME_MAX_MS ? TOO_BUSY : null
}

/** A probe or an answer at one of the host's devices. */
export interface Sighting {
  bytes: Uint8Array
  isAnswer: boolean
  outgoing: boolean
  /** True if the frame has another MAC than the device, as at a bridge's port or when a switch floods it. */
  isForOtherHost: boolean
  from: string
  probePort: number
  nonce: number | null
  device: string | null
}

/**
 * Captures the series of the given probe at the host's devices from now on. The kernel keeps the frames, so a daemon
 * that reads them late loses nothing. Dispose of it soon, because its packet socket sees all frames of the host.
 */
export class Evidence {
  readonly #capture: FrameCapture | null
  readonly #sightings: Sighting[] = []
  readonly #startedAt: number

  constructor(
    private readonly deps: { kernel: ProbeKernel; clock: Clock },
    { nonce }: Pick<ProbeId, "nonce">,
  ) {
    this.#startedAt = deps.clock.monotonic()
    const filter = compileFilter(isOfSeries(nonce), SNAPLEN_BYTES, "any")
    this.#capture = deps.kernel.sockets.captureFrames(HOST_NAMESPACE, filter)
  }

  /** Returns why a missing record proves nothing, or null if it does prove a loss. */
  doubt(): string | null {
    return whyUnrecorded(this.deps, this.#startedAt) ?? (this.#sightings.length >= FRAMES_MAX ? TOO_BUSY : null)
  }

  sightings(): readonly Sighting[] {
    const frames = this.#capture?.drain(FRAMES_MAX - this.#sightings.length) ?? []
    for (const { bytes, outgoing, isForOtherHost = false, interfaceIndex } of frames) {
      const { from, ...headers } = readProbe(bytes)
      const device = this.#capture?.interfaceName(interfaceIndex) ?? null
      this.#sightings.push({ ...headers, from: ipText(from), bytes, outgoing, isForOtherHost, device })
    }
    return this.#sightings
  }

  /** Returns the frames that the host has received for itself. */
  arrivals(): Sighting[] {
    return this.sightings().filter(({ outgoing, isForOtherHost }) => !outgoing && !isForOtherHost)
  }

  [Symbol.dispose](): void {
    this.#capture?.close()
  }
}
