/**
 * The records of Consul's service registry. What its API shows is stored under Consul's field names. A record's `id`
 * is `entryId` of its node and its own ID; `nodeId` is a member's id or an `externalId`.
 */
import * as z from "zod"

/** The check that every member has, and that is not stored. */
export const SERF_HEALTH = "serfHealth"
/** Instances of one node, and its checks. */
export const NODE_ENTRIES_MAX = 10_000
export const EXTERNAL_NODES_MAX = 10_000
/** They change in one transaction with their instance. */
export const INSTANCE_CHECKS_MAX = 128

const texts = z.record(z.string(), z.string())

const serviceSchema = z.object({
  ID: z.string(),
  Service: z.string(),
  Tags: z.array(z.string()),
  Address: z.string(),
  Port: z.number(),
  /** Left out without any. Needs the feature `named_ports`. */
  Ports: z.array(z.object({ Name: z.string(), Port: z.number(), Default: z.boolean() })).optional(),
  Meta: texts,
  TaggedAddresses: z.record(z.string(), z.object({ Address: z.string(), Port: z.number() })),
  Weights: z.object({ Passing: z.number(), Warning: z.number() }),
  EnableTagOverride: z.boolean(),
})
export type ServiceDefinition = z.output<typeof serviceSchema>

export const instanceRecordSchema = z.object({ id: z.string(), nodeId: z.string(), service: serviceSchema })
export type InstanceRecord = z.output<typeof instanceRecordSchema>

export const CHECK_STATUSES = ["passing", "warning", "critical"] as const
export type CheckStatus = (typeof CHECK_STATUSES)[number]

const checkSchema = z.object({
  CheckID: z.string(),
  Name: z.string(),
  Status: z.enum(CHECK_STATUSES),
  Notes: z.string(),
  /** In the store: that of the last change of the status. */
  Output: z.string(),
  /** Empty for a check of the node. */
  ServiceID: z.string(),
  Type: z.string(),
  /** Empty on a member. */
  Definition: z.record(z.string(), z.union([z.string(), z.boolean()])),
})
export type CheckFields = z.output<typeof checkSchema>

const httpProbeSchema = z.object({
  url: z.string(),
  method: z.string(),
  headers: z.record(z.string(), z.array(z.string())),
  body: z.string(),
  skipVerify: z.boolean(),
  serverName: z.string(),
  followsRedirects: z.boolean(),
})
export type HttpProbe = z.output<typeof httpProbeSchema>

const probeSchema = z.object({
  /** A string is the `host:port` of a TCP check. */
  target: z.union([z.string(), httpProbeSchema]),
  intervalMs: z.number(),
  timeoutMs: z.number(),
  /** The results in a row that lead to each status. */
  thresholds: z.record(z.enum(CHECK_STATUSES), z.number()),
})
export type ProbeSettings = z.output<typeof probeSchema>

/** How a member runs a check. It may hold secrets, so no answer or log shows it. */
const runSchema = z.object({
  ttlMs: z.number().optional(),
  probe: probeSchema.optional(),
  deregisterAfterMs: z.number().optional(),
})

export const checkSpecSchema = z.object({ check: checkSchema, run: runSchema })
export type CheckSpec = z.output<typeof checkSpecSchema>

/** `serviceName` is that of its instance; empty for a check of the node. */
export const checkRecordSchema = checkSpecSchema.extend({ id: z.string(), nodeId: z.string(), serviceName: z.string() })
export type CheckRecord = z.output<typeof checkRecordSchema>

/** A node of `catalog/register`, which runs no ovl. */
export const externalRecordSchema = z.object({
  id: z.string(),
  node: z.object({ ID: z.string(), Node: z.string(), Address: z.string(), TaggedAddresses: texts, Meta: texts }),
})
export type ExternalRecord = z.output<typeof externalRecordSchema>

/** A check in the answers of Consul's API. `service` is its instance. */
export function checkJson(node: string, check: CheckFields, service?: ServiceDefinition) {
  return { Node: node, ...check, ServiceName: service?.Service ?? "", ServiceTags: service?.Tags ?? [] }
}

/** Passing without a check. */
export function worstStatus(checks: readonly Pick<CheckFields, "Status">[]): CheckStatus {
  return CHECK_STATUSES.findLast((status) => checks.some(({ Status }) => Status === status)) ?? "passing"
}

export const OUTPUT_MAX_BYTES = 4_096

export function cutOutput(output: string): string {
  const bytes = new TextEncoder().encode(output)
  if (bytes.length <= OUTPUT_MAX_BYTES) return output
  // As a stream, so that a character that is cut is left out.
  const kept = new TextDecoder().decode(bytes.subarray(0, OUTPUT_MAX_BYTES), { stream: true })
  return `${kept} ... (cut to ${OUTPUT_MAX_BYTES} bytes)`
}
