/** The JSON of Consul's keys, sessions and transactions, for /openapi.json only: the handlers parse by Go's rules. */
import * as z from "zod"

const flags = z.number().min(0).meta({ type: "integer", description: "Unsigned 64-bit number" })
const base64 = z.string().meta({ contentEncoding: "base64" })
const behavior = z.enum(["release", "delete"])

export const kvEntrySchema = z.object({
  Key: z.string(),
  Value: base64.nullable().describe("Null for an empty value"),
  Flags: flags,
  CreateIndex: z.int(),
  ModifyIndex: z.int(),
  LockIndex: z.int(),
  Session: z.string().optional().describe("The session that holds the lock"),
})

export const sessionSpecSchema = z
  .object({
    Name: z.string(),
    Node: z.string(),
    TTL: z.string().describe("A duration, such as 30s"),
    LockDelay: z.string().describe("A duration, such as 15s"),
    Behavior: behavior,
    NodeChecks: z.array(z.string()),
  })
  .partial()

export const sessionSchema = z.object({
  ID: z.string(),
  Name: z.string(),
  Node: z.string(),
  TTL: z.string(),
  LockDelay: z.int().describe("Nanoseconds"),
  Behavior: behavior,
  NodeChecks: z.array(z.string()),
  CreateIndex: z.int(),
  ModifyIndex: z.int(),
})

const WRITES = ["set", "cas", "lock", "unlock", "delete", "delete-cas", "delete-tree"] as const
const READS = ["get", "get-or-empty", "get-tree", "check-index", "check-session", "check-not-exists"] as const

export const txnOperationSchema = z.object({
  KV: z.object({
    Verb: z.enum([...WRITES, ...READS]),
    Key: z.string(),
    Value: base64.optional(),
    Flags: flags.optional(),
    Index: z.int().optional(),
    Session: z.string().optional(),
  }),
})

export const txnResultSchema = z.object({
  Results: z.array(z.object({ KV: kvEntrySchema })).nullable(),
  Errors: z.array(z.object({ OpIndex: z.int(), What: z.string() })).nullable(),
})
