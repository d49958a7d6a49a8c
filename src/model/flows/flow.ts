/** A flow: all connections of one client to one port of one server. Nodes record them, and the API shows their sum. */
import * as z from "zod"
import { endpointRecordSchema } from "../endpoint.ts"
import { problemSchema } from "../node.ts"
import { ruleRecordSchema } from "../rules/rule.ts"

/** A flow is kept this long after its last packet. */
export const FLOW_RETENTION_MS = 7 * 86_400_000
/** Flows that a node keeps of one network, of each verdict. A set in the kernel has as many. */
export const FLOWS_MAX = 8_192

export const VERDICTS = ["allowed", "refused"] as const
const verdictSchema = z.enum(VERDICTS)
export type Verdict = z.infer<typeof verdictSchema>

const flowEndKindSchema = z.enum(["workload", "service", "address"])
type FlowEndKind = z.infer<typeof flowEndKindSchema>
/** One end of a flow. An address stands for itself only if it belonged to neither a workload nor a service. */
const flowEndSchema = z.templateLiteral([flowEndKindSchema, " ", z.string()])
export type FlowEnd = z.infer<typeof flowEndSchema>

export function splitFlowEnd(end: FlowEnd): [kind: FlowEndKind, name: string] {
  return end.split(" ") as [FlowEndKind, string]
}

/** What selectors read of an endpoint. It is kept with the flows of a removed workload. */
export const traitsSchema = endpointRecordSchema.pick({
  workload: true,
  aliases: true,
  moreAliases: true,
  labels: true,
  ip: true,
  ip6: true,
})
export type Traits = z.infer<typeof traitsSchema>

/** As the node of the client has recorded it. Times are in milliseconds since the epoch. */
export const flowRowSchema = z.object({
  from: flowEndSchema,
  to: flowEndSchema,
  family: z.literal([4, 6]),
  /** `tcp`, `udp`, `icmp`, or the number of another protocol. */
  protocol: z.string(),
  /** The one that the client has connected to. Null unless the protocol is TCP or UDP. */
  port: z.int().nullable(),
  verdict: verdictSchema,
  /** 0 if they all began before the recording. */
  connections: z.number(),
  last: z.number(),
})
export type FlowRow = z.infer<typeof flowRowSchema>

/** The sum of the rows that differ only in node and family. */
export type SeenFlow = Omit<FlowRow, "family"> & { families: Set<FlowRow["family"]> }

export function flowKey({ from, to, protocol, port, verdict }: Omit<FlowRow, "family">): string {
  return `${from} ${to} ${protocol} ${port} ${verdict}`
}

/** When flows were last lost: those of a verdict for lack of room, or any while the kernel did not record. */
export const lossesSchema = z.partialRecord(z.enum([...VERDICTS, "interrupted"]), z.number())
export type Losses = z.infer<typeof lossesSchema>

export const flowsRequestSchema = z.object({
  networkId: z.string().max(64),
  /** Left out: both. */
  verdict: verdictSchema.optional(),
  /** Only flows and losses of this last time. It is relative, since the clocks of nodes differ. */
  withinMs: z.number(),
  rowsMax: z.int().min(1),
  /** By node id: the `next` of its last answer. */
  cursors: z.record(z.string(), z.int()),
})
export type FlowsRequest = z.infer<typeof flowsRequestSchema>

export const flowsAnswerSchema = z.object({
  began: z.number(),
  /** Workloads may have sent packets on this node before `began`. */
  isLate: z.boolean(),
  losses: lossesSchema,
  rows: z.array(flowRowSchema),
  /** The workloads of `rows` that have been removed. */
  removed: z.array(traitsSchema),
  /** Null on the last page. */
  next: z.int().nullable(),
})
export type FlowsAnswer = z.infer<typeof flowsAnswerSchema>

export interface FlowQuery {
  network: string
  /** Left out: both. */
  verdict?: Verdict | undefined
  /** Only flows with a packet since this time, in ISO 8601. */
  since?: string | undefined
}

const ruleSettingsSchema = ruleRecordSchema.pick({ from: true, to: true, ports: true })

export const flowViewSchema = flowRowSchema.omit({ family: true }).extend({
  from: z.string(),
  fromKind: flowEndKindSchema,
  to: z.string(),
  toKind: flowEndKindSchema,
  last: z.string(),
  /** The id of a rule that allows the flow now, whether or not the network is closed. */
  allowedBy: z.string().nullable(),
  /** Only of a refused flow without `allowedBy`: the narrowest rules that would allow it. Usually one. */
  missingRules: z.array(ruleSettingsSchema).optional(),
})
export type FlowView = z.infer<typeof flowViewSchema>

const coverageSchema = z.object({
  network: z.string(),
  /** Earlier flows may be missing. */
  since: z.string(),
  /** False if later ones may be missing too. The problems of level `error` say why. */
  complete: z.boolean(),
  problems: z.array(problemSchema),
})
export type Coverage = z.infer<typeof coverageSchema>

export const flowReportSchema = coverageSchema.extend({ flows: z.array(flowViewSchema) })
export type FlowReport = z.infer<typeof flowReportSchema>

export const suggestionSchema = coverageSchema.extend({ rules: z.array(ruleSettingsSchema) })
export type Suggestion = z.infer<typeof suggestionSchema>

/** An element of the kernel's sets. */
export interface KernelFlow extends Omit<FlowRow, "from" | "to" | "last"> {
  /** Identifies the element: its verdict, a text that is the same for both verdicts, and the id of a shortcut that has it. */
  key: string
  source: string
  destination: string
  /** Since its last packet. */
  ageMs: number
}

export function shortcutOf(key: KernelFlow["key"]): string | undefined {
  return key.split(" ")[2]
}

export interface KernelFlows {
  /** The id of the network's shortcut. The elements of an earlier one are gone. */
  shortcut?: string | undefined
  /** The table has not been read before, so its counters began at 0. */
  isNew: boolean
  /** The allowed ones first. Decoded while they are read, which can be done once. */
  flows: Iterable<KernelFlow>
  /** The time since a flow has last found its set full. */
  overflowAgesMs: Partial<Record<Verdict, number>>
}
