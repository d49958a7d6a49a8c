/** The history of networks, rules, routes and services, as the API shows it. */
import * as z from "zod"
import { NAME_MAX_CHARS } from "../name-rule.ts"
import { networkRecordSchema } from "../networks/network.ts"

/** The node, user, token and program that requested a change. */
export const authorSchema = z.object({
  /** The name of the node that received the request. */
  node: z.string().max(NAME_MAX_CHARS),
  /** The user that was connected to that node's Unix socket, if the user is known for certain. */
  user: z.string().max(256).optional(),
  /** The id of the token that the request presented. The id is not a secret. */
  token: z.string().max(64).optional(),
  /** The container runtime whose request the daemon passed on, or `ovl` for a request of the daemon itself. */
  program: z.string().max(64).optional(),
})

export const COMMAND_ID_MAX_CHARS = 64

/** The author in a call. Calls of one kind with the same author and `commandId` form one change. */
export const callAuthorSchema = authorSchema.extend({ commandId: z.string().max(COMMAND_ID_MAX_CHARS).optional() })
export type Author = z.infer<typeof callAuthorSchema>

const entrySchema = z.record(z.string(), z.unknown())

/** The fields of a record that its entry in a file lacks. */
export const unexportedSchema = networkRecordSchema.pick({ origin: true, proxyLabels: true, wasUnencrypted: true })

const objectChangeSchema = z.object({
  action: z.enum(["create", "update", "remove"]),
  /** `network`, `rule`, `route`, `service` or `name`. */
  kind: z.string(),
  id: z.string(),
  network: z.string(),
  name: z.string(),
  /**
   * The object's settings before the change, with the keys of the file of `ovl apply`. Null if the object did not
   * exist.
   */
  before: entrySchema.nullable(),
  after: entrySchema.nullable(),
  /** The name of the file that has adopted the object. Set only if the update moved the object to another file. */
  adoptedBy: z.string().optional(),
  /** What an undo gives back to a removed object, beside the settings in `before`. Version 0.5.0 does not record it. */
  unexported: unexportedSchema.optional(),
})
export type ObjectChange = z.infer<typeof objectChangeSchema>

const historyEntrySchema = z.object({
  /** The change's number for `export --at`, or null if the entry is a gap. Each tenant has its own numbers. */
  change: z.int().nullable(),
  /** The leader's time at the change, or at the end of the gap. */
  time: z.string(),
  /** The start of a gap, which is a period in which changes may have been made without a record. Set only for a gap. */
  gapSince: z.string().optional(),
  tenant: z.string(),
  /**
   * Set if the tenant has been removed since this change. An existing tenant of the same name is a different tenant.
   */
  isTenantRemoved: z.literal(true).optional(),
  /** The command that made the change, such as `network rm`, or `gap` for a gap. */
  command: z.string(),
  /** The author of the change. Null if none was stored, and for a gap. */
  author: authorSchema.nullable(),
  objects: z.array(objectChangeSchema),
  /**
   * A shell command that undoes this change and no other. Null if later changes build on this change, or if the change
   * is too large.
   */
  undo: z.string().nullable(),
})
export type HistoryEntry = z.infer<typeof historyEntrySchema>

export const historyViewSchema = z.object({
  /** The earliest time for `export --at`. Null if the request was about all tenants. */
  begins: z.string().nullable(),
  /** The changes and gaps, oldest first. */
  entries: z.array(historyEntrySchema),
})
export type HistoryView = z.infer<typeof historyViewSchema>

/** A point in the history: a time, or a change number, which stands for the moment just before that change. */
export const pointSchema = z.union([z.int().min(0), z.iso.datetime({ offset: true })])
export type Point = z.infer<typeof pointSchema>
