/** What a caller has a node do with a workload, and the messages with which another node asks for it. */
import * as z from "zod"
import { type ErrorKind, isErrorKind } from "../base/error-kind.ts"
import { STOP_GRACE_MAX_MS } from "../base/limits.ts"
import { type Problem, problemSchema } from "./node.ts"
import { SIGRTMAX } from "./signals.ts"
import { workloadViewSchema } from "./workload.ts"

/** `verb` is the command's name. A new one needs a feature too, since an older node cannot read it. */
const workloadActionSchema = z.discriminatedUnion("verb", [
  z.object({ verb: z.literal("logs"), follow: z.boolean(), tail: z.int().min(0).optional() }),
  z.object({ verb: z.enum(["stop", "restart"]), graceMs: z.int().min(0).max(STOP_GRACE_MAX_MS) }),
  z.object({ verb: z.enum(["start", "pause", "unpause"]) }),
  z.object({ verb: z.literal("kill"), signal: z.int().min(1).max(SIGRTMAX) }),
  z.object({ verb: z.literal("rm"), force: z.boolean() }),
])
export type WorkloadAction = z.infer<typeof workloadActionSchema>

/** The output of `logs`, or the warnings of a change. */
export type TaskResult = ReadableStream<Uint8Array> | Problem[]

/** The answer to `start` and `restart`. */
export const startAnswerSchema = z.object({ problems: z.array(problemSchema) })
export type StartAnswer = z.infer<typeof startAnswerSchema>

const workloadTaskSchema = z.object({
  tenant: z.string(),
  /** Or an id, or its beginning. */
  name: z.string(),
  action: workloadActionSchema,
  /** As in the audit record of the node that received the caller's request. */
  caller: z.object({ who: z.string().max(64), user: z.string().max(256).optional() }),
})
export type WorkloadTask = z.infer<typeof workloadTaskSchema>

/** A task may take longer than a request, so the requester repeats this until the task has ended. */
export const taskRequestSchema = workloadTaskSchema.extend({
  /** Chosen by the requester. The node runs a task of one id only once. */
  id: z.string().max(64),
  /** `start` until the node has answered. `cancel` ends the output; a change goes on. */
  step: z.enum(["start", "continue", "cancel"]),
  /** Pieces of output that the requester has. The node repeats a piece until this counts it. */
  received: z.int().min(0),
})
export type TaskRequest = z.infer<typeof taskRequestSchema>

export const taskStateSchema = z.discriminatedUnion("state", [
  z.object({ state: z.literal("working") }),
  /** The next piece in base64; empty while there is none. */
  z.object({ state: z.literal("output"), data: z.base64() }),
  z.object({ state: z.literal("done"), problems: z.array(problemSchema).optional() }),
  z.object({
    state: z.literal("failed"),
    error: z.object({
      code: z.string(),
      message: z.string(),
      hint: z.string(),
      kind: z.custom<ErrorKind>(isErrorKind),
    }),
  }),
  /** The node's daemon has restarted, or the requester has not asked for too long. */
  z.object({ state: z.literal("unknown") }),
])
export type TaskState = z.infer<typeof taskStateSchema>

export const workloadListSchema = z.object({
  workloads: z.array(workloadViewSchema),
  /** One for each node whose workloads are missing. */
  problems: z.array(problemSchema),
})
export type WorkloadList = z.infer<typeof workloadListSchema>
