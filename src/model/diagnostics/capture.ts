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

const nodeIdSchema = z.string().min(1).max(64)
const roundSchema = z.string().regex(/^[0-9a-f]{16}$/)

/** Asks a node to capture for `asker`, until the leader says that the capture has ended. */
export const captureOrderSchema = z.object({ asker: nodeIdSchema, round: roundSchema, part: capturePartSchema })
export type CaptureOrder = z.infer<typeof captureOrderSchema>

/** Nodes of one capture. */
const PARTS_MAX = 1_024

export const captureOpeningSchema = z.strictObject({
  asker: nodeIdSchema,
  round: roundSchema,
  parts: z.array(z.strictObject({ nodeId: nodeIdSchema, part: capturePartSchema })).max(PARTS_MAX),
})

/** Longest wait of one reading call. */
export const CAPTURE_READ_WAIT_MS = 1_000

export const captureReadingSchema = z.strictObject({
  asker: nodeIdSchema,
  round: roundSchema,
  waitMs: z.number().min(0).max(CAPTURE_READ_WAIT_MS),
  /** Ends the capture. */
  last: z.boolean(),
})

/** Pcapng of one node, in base64: any piece of its stream. */
export const captureChunkSchema = z.object({ nodeId: nodeIdSchema, data: z.string(), ended: z.boolean() })
export type CaptureChunk = z.infer<typeof captureChunkSchema>

export const captureSendingSchema = captureChunkSchema.extend({ round: roundSchema })
