/** Captures of frames: the request, and what each node gets of it. */
import * as z from "zod"
import {
  CAPTURE_DURATION_MAX_MS,
  CAPTURE_FILTER_MAX_CHARACTERS,
  CAPTURE_SNAPLEN_MAX_BYTES,
  CAPTURE_SNAPLEN_MIN_BYTES,
  CAPTURE_TARGETS_MAX,
} from "../../base/limits.ts"

const snaplenSchema = z.int().min(CAPTURE_SNAPLEN_MIN_BYTES).max(CAPTURE_SNAPLEN_MAX_BYTES)
const filterSchema = z.string().max(CAPTURE_FILTER_MAX_CHARACTERS)

export const captureRequestSchema = z.strictObject({
  /** Names or ids of networks, workloads, endpoints and nodes. */
  targets: z.array(z.string().min(1)).min(1).max(CAPTURE_TARGETS_MAX),
  /** A filter as in pcap-filter(7); left out: all frames. */
  filter: filterSchema.optional(),
  /** The packets of the underlay, with their VXLAN headers, instead of the frames in them. */
  outer: z.boolean().default(false),
  /** Bytes to keep of each frame. */
  snaplen: snaplenSchema.default(CAPTURE_SNAPLEN_MAX_BYTES),
  /** Ends after this number of frames. */
  count: z.int().min(1).optional(),
  /** Ends after this time, from when all nodes capture. */
  forMs: z.int().min(1).max(CAPTURE_DURATION_MAX_MS).optional(),
  /** For callers on the node: see `capture-handover.ts`. */
  handover: z.strictObject({ id: z.string().regex(/^[0-9a-f]{16}$/), maxBytes: z.int().min(1).nullable() }).optional(),
})
export type CaptureRequest = z.infer<typeof captureRequestSchema>
export type CaptureOptions = z.input<typeof captureRequestSchema>

/** What one node captures, by ids. */
export const capturePartSchema = z.strictObject({
  networkIds: z.array(z.string().max(64)),
  endpointIds: z.array(z.string().max(64)),
  /** Hosts are addresses here. */
  filter: filterSchema.nullable(),
  outer: z.boolean(),
  snaplen: snaplenSchema,
})
export type CapturePart = z.infer<typeof capturePartSchema>
