/** The request and the answer of `ovl apply`, and its limits. */
import * as z from "zod"
import { OvlError } from "../../base/errors.ts"
import { warningsField } from "../nodes/node.ts"
import { PART_KINDS, titleOf } from "./parts.ts"
import { PART_PLURALS } from "../resources.ts"
import { type ClusterFile, clusterFileSchema } from "./schema.ts"

export const FILE_NETWORKS_MAX = 256
/** The most rules, routes, services and names in all networks of a file together. */
export const FILE_PARTS_MAX = 1_024
const PATH_MAX_CHARS = 4_096

/**
 * The body of `POST /api/v1/apply`. Without `name`, the objects that the request creates have no origin, and no
 * existing object belongs to the file.
 */
export const applyRequestSchema = clusterFileSchema.extend({
  /**
   * The file's path, if `name` is only its base name. Two files can have one base name, so the request ends only the rules
   * and protections that were applied from this path.
   */
  path: z.string().max(PATH_MAX_CHARS).optional(),
  prune: z.boolean().optional(),
  /** Allows a file without networks to remove its objects. */
  force: z.boolean().optional(),
  /** Whether the file becomes the origin of its networks, and of the rules, routes, services and names on them. */
  adopt: z.boolean().optional(),
  dryRun: z.boolean().optional(),
})
export type ApplyRequest = z.infer<typeof applyRequestSchema>

/** What the leader learns of a request's `path` and `force`. It is sent only once every node has this release. */
export const fileSourceSchema = z.strictObject({ pathDigest: z.string().optional(), force: z.boolean().optional() })
export type FileSource = z.infer<typeof fileSourceSchema>

const fileChangeSchema = z.object({
  /**
   * What happens to the object. `keep`: the file created the object and no longer lists it, but it stays because
   * `prune` is not set.
   */
  action: z.enum(["create", "update", "replace", "remove", "keep"]),
  kind: z.enum(["network", ...PART_KINDS]),
  network: z.string(),
  /** The object's name. A rule is named like `web to db on 5432/tcp`, and a route like `to default from app`. */
  name: z.string(),
  /** The settings of a new object, or the settings that change. */
  details: z.array(z.string()),
})
export type FileChange = z.infer<typeof fileChangeSchema>

const objectNameSchema = fileChangeSchema.pick({ kind: true, network: true, name: true })

/** A rule, route or service that is in force on a network of the file, and that the file neither has nor may remove. */
const unlistedSchema = objectNameSchema.extend({
  origin: z.string().optional(),
  fromLabels: z.literal(true).optional(),
})
export type Unlisted = z.infer<typeof unlistedSchema>

export const applyViewSchema = z.object({
  changes: z.array(fileChangeSchema),
  /** The number of existing objects that equal an entry of the applied file, but do not belong to that file. */
  foreign: z.int(),
  /** The objects that are in force on the file's networks but are not in the file. Absent if there are none. */
  unlisted: z.array(unlistedSchema).optional(),
  /** The settings that objects of the file keep although the file omits them. Absent if there are none. */
  kept: z.array(objectNameSchema.extend({ settings: z.record(z.string(), z.unknown()) })).optional(),
  /** A shell command that undoes the changes. Present only after a removal, and only if the history has such a command. */
  undo: z.string().optional(),
  ...warningsField,
})
export type ApplyView = z.infer<typeof applyViewSchema>

/** Checks that the file is within the limits of one apply. Errors: apply_too_large. */
export function checkSize({ networks = {} }: ClusterFile): void {
  const entries = Object.values(networks)
  const lists = entries.flatMap((entry) => PART_PLURALS.map((plural) => entry[plural] ?? []))
  const parts = lists.reduce((sum, list) => sum + Object.keys(list).length, 0)
  if (entries.length <= FILE_NETWORKS_MAX && parts <= FILE_PARTS_MAX) return
  const limit = `${FILE_NETWORKS_MAX} networks with ${FILE_PARTS_MAX} rules, routes, services and names in all`
  const why = `the file has ${entries.length} networks with ${parts} rules, routes, services and names; the limit of one apply is ${limit}`
  throw new OvlError("apply_too_large", why, { hint: "split it into files with different names" })
}

/** Checks that a request with `prune` or `adopt` has a `name`. Errors: origin_missing (usage). */
export function checkNamed({ name, prune, adopt }: ApplyRequest): void {
  if (name !== undefined || !(prune || adopt)) return
  const why = adopt
    ? "it becomes the origin of what is adopted"
    : "only what a file of that name has created is removed"
  throw new OvlError("origin_missing", `${adopt ? "--adopt" : "--prune"}: the file has no top-level name`, {
    hint: `add the top-level key \`name\`: ${why}`,
  })
}

const PARTICIPLES = {
  create: "created",
  update: "changed",
  replace: "replaced",
  remove: "removed",
  keep: "not removed",
}

/** Counts the changes by action, as in `2 created, 1 removed`. */
export function summaryOf(changes: readonly FileChange[]): string {
  const counts = Object.entries(PARTICIPLES).flatMap(([action, word]) => {
    const count = changes.filter((each) => each.action === action).length
    return count > 0 ? `${count} ${word}` : []
  })
  return counts.join(", ") || "no changes"
}

const SIGNS = { create: "+", update: "~", replace: "-+", remove: "-", keep: "!" }

/** Formats a change as one line of the output of `ovl apply`. */
export function changeText(change: FileChange): string {
  const details = change.action === "keep" ? "no longer in the file, but still in force" : change.details.join(", ")
  return `${SIGNS[change.action]} ${titleOf(change)}${details && ` (${details})`}`
}

/** Describes an object's origin as the end of a sentence, such as `belongs to the file shop`. */
export function originText({ origin, fromLabels }: Pick<Unlisted, "origin" | "fromLabels">): string {
  if (fromLabels) return "is defined by the labels of its members"
  return origin === undefined ? "was not created by a named file" : `belongs to the file ${origin}`
}

/** Formats an object that is in force but not in the file, as one line of the output of `ovl apply`. */
export function unlistedText(unlisted: Unlisted): string {
  return `? ${titleOf(unlisted)} (in force, not in the file: it ${originText(unlisted)})`
}
