/**
 * The records of Consul's service registry. Fields that its API shows are stored under Consul's field names. A record's
 * `id` is `entryId` of its node and its own ID; `nodeId` is a cluster node's id or an `externalId`.
 */
import * as z from "zod"

/** The id of the check that every node of the cluster has. The check is not stored. */
export const SERF_HEALTH = "serfHealth"
/** The most service instances of one node, and also the most checks. */
export const NODE_ENTRIES_MAX = 10_000
export const EXTERNAL_NODES_MAX = 10_000
/** The most checks of one instance. It is bounded because they change in one transaction with their instance. */
export const INSTANCE_CHECKS_MAX = 128

const texts = z.record(z.string(), z.string())

const serviceSchema = z.object({
  ID: z.string(),
  Service: z.string(),
  Tags: z.array(z.string()),
  Address: z.string(),
  Port: z.number(),
  /** The service's named ports; left out if there are none. */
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
  /** The check's output. The store has the output of the last change of the status. */
  Output: z.string(),
  /** The id of the check's service instance; empty for a check of the node. */
  ServiceID: z.string(),
  Type: z.string(),
  /** The definition of an external node's check. It is empty on a node of the cluster. */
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
  /** What the check probes: the `host:port` of a TCP check, or an HTTP request. */
  target: z.union([z.string(), httpProbeSchema]),
  intervalMs: z.number(),
  timeoutMs: z.number(),
  /** The number of results in a row that lead to each status. */
  thresholds: z.record(z.enum(CHECK_STATUSES), z.number()),
})
export type ProbeSettings = z.output<typeof probeSchema>

/** How a node runs a check. These settings may hold secrets, so no answer or log shows them. */
const runSchema = z.object({
  ttlMs: z.number().optional(),
  probe: probeSchema.optional(),
  deregisterAfterMs: z.number().optional(),
})

export const checkSpecSchema = z.object({ check: checkSchema, run: runSchema })
export type CheckSpec = z.output<typeof checkSpecSchema>

/** A stored check. `serviceName` is the service name of its instance, and empty for a check of the node. */
export const checkRecordSchema = checkSpecSchema.extend({ id: z.string(), nodeId: z.string(), serviceName: z.string() })
export type CheckRecord = z.output<typeof checkRecordSchema>

const STATUS_IN_JSON = new RegExp(`"Status":"(${CHECK_STATUSES.join("|")})"`)

/** Returns the size of a stored value of the registry in bytes, not counting the name of a check's status. */
export function sizeWithoutStatus(value: Uint8Array): number {
  const [, status = ""] = STATUS_IN_JSON.exec(new TextDecoder().decode(value)) ?? []
  return value.length - status.length
}

/** A node of `catalog/register`, which runs no ovl. */
export const externalRecordSchema = z.object({
  id: z.string(),
  node: z.object({ ID: z.string(), Node: z.string(), Address: z.string(), TaggedAddresses: texts, Meta: texts }),
})
export type ExternalRecord = z.output<typeof externalRecordSchema>

/** Formats a check for the answers of Consul's API. `service` is the instance that the check belongs to. */
export function checkJson(node: string, check: CheckFields, service?: ServiceDefinition) {
  return { Node: node, ...check, ServiceName: service?.Service ?? "", ServiceTags: service?.Tags ?? [] }
}

/** Returns the worst status of the checks, or `passing` if there are none. */
export function worstStatus(checks: readonly Pick<CheckFields, "Status">[]): CheckStatus {
  return CHECK_STATUSES.findLast((status) => checks.some(({ Status }) => Status === status)) ?? "passing"
}

export const OUTPUT_MAX_BYTES = 4_096

export function cutOutput(output: string): string {
  const bytes = new TextEncoder().encode(output)
  if (bytes.length <= OUTPUT_MAX_BYTES) return output
  // The text is decoded as a stream, so that a character that the cut has split is left out.
  const kept = new TextDecoder().decode(bytes.subarray(0, OUTPUT_MAX_BYTES), { stream: true })
  return `${kept} ... (cut to ${OUTPUT_MAX_BYTES} bytes)`
}
