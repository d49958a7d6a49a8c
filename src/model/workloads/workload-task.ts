/**
 * The actions that a caller can request on a workload, and the messages with which one node asks another to carry them
 * out.
 */
import * as z from "zod"
import { type ErrorKind, isErrorKind } from "../../base/error-kind.ts"
import { STOP_GRACE_MAX_MS } from "../../base/limits.ts"
import { problemSchema, warningsField } from "../nodes/node.ts"
import { SIGRTMAX } from "./signals.ts"
import { workloadViewSchema } from "./workload.ts"
import type { Problem } from "../problem.ts"

/** An action on a workload. `verb` is the command's name. */
const workloadActionSchema = z.discriminatedUnion("verb", [
  z.object({ verb: z.literal("logs"), follow: z.boolean(), tail: z.int().min(0).optional() }),
  z.object({
    verb: z.enum(["stop", "restart"]),
    graceMs: z.int().min(0).max(STOP_GRACE_MAX_MS),
    /** Whether the workload's own stop timeout applies, if it has one, in place of `graceMs`. */
    usesStopTimeout: z.boolean().optional(),
  }),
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
  /** The workload's name, its id, or a prefix of its id. */
  name: z.string(),
  action: workloadActionSchema,
  /** The caller's identity, as in the audit record of the node that received the request. */
  caller: z.object({ who: z.string().max(64), user: z.string().max(256).optional() }),
})
export type WorkloadTask = z.infer<typeof workloadTaskSchema>

/**
 * The request that starts or polls a task on another node. A task may take longer than one request, so the requester
 * repeats the request until the task has ended.
 */
export const taskRequestSchema = workloadTaskSchema.extend({
  /** The task's id, chosen by the requester. The workload's node runs the task of an id only once. */
  id: z.string().max(64),
  /**
   * The requester sends `start` until the node has answered, and then `continue`. `cancel` ends the output of `logs`,
   * but does not stop an action that changes the workload.
   */
  step: z.enum(["start", "continue", "cancel"]),
  /**
   * The number of output pieces that the requester has received. The node repeats a piece until this count includes it.
   */
  received: z.int().min(0),
})
export type TaskRequest = z.infer<typeof taskRequestSchema>

export const taskStateSchema = z.discriminatedUnion("state", [
  z.object({ state: z.literal("working") }),
  /** The next piece of output, in base64. `data` is empty while no output is available. */
  z.object({ state: z.literal("output"), data: z.base64() }),
  z.object({ state: z.literal("done"), ...warningsField }),
  z.object({
    state: z.literal("failed"),
    error: z.object({
      code: z.string(),
      message: z.string(),
      hint: z.string(),
      kind: z.custom<ErrorKind>(isErrorKind),
    }),
  }),
  /** The node does not know the task: its daemon has restarted, or the requester has not polled for too long. */
  z.object({ state: z.literal("unknown") }),
])
export type TaskState = z.infer<typeof taskStateSchema>

export const workloadListSchema = z.object({
  workloads: z.array(workloadViewSchema),
  /** A problem for each node whose workloads are missing from the list. */
  problems: z.array(problemSchema),
})
export type WorkloadList = z.infer<typeof workloadListSchema>
