/** The request and the answer of `ovl apply`, and its limits. */
import * as z from "zod"
import { OvlError } from "../../base/errors.ts"
import { requireFeature } from "../features.ts"
import { problemSchema } from "../node.ts"
import { featureOfRule } from "../rules/settings.ts"
import { featureOfOptions } from "../services/settings.ts"
import { type ClusterFile, clusterFileSchema } from "./schema.ts"

export const FILE_NETWORKS_MAX = 256
/** Rules, routes and services of all networks together. */
export const FILE_PARTS_MAX = 1_024

/** The body of `POST /api/v1/apply`. Without `name`, what it creates has no origin and nothing is its own. */
export const applyRequestSchema = clusterFileSchema.extend({
  prune: z.boolean().optional(),
  /** The file's networks, and the rules, routes and services on them, get its origin. */
  adopt: z.boolean().optional(),
  dryRun: z.boolean().optional(),
})
export type ApplyRequest = z.infer<typeof applyRequestSchema>

const fileChangeSchema = z.object({
  /** `keep`: the file has created it and no longer has it, and it stays for lack of `prune`. */
  action: z.enum(["create", "update", "replace", "remove", "keep"]),
  kind: z.enum(["network", "rule", "route", "service"]),
  network: z.string(),
  /** Of a rule: `web to db on 5432/tcp`. Of a route: `to default from app`. */
  name: z.string(),
  /** The settings of a new object, or those that change. */
  details: z.array(z.string()),
})
export type FileChange = z.infer<typeof fileChangeSchema>

/** A rule, route or service that is in force on a network of the file, and that the file neither has nor may remove. */
const unlistedSchema = fileChangeSchema.pick({ kind: true, network: true, name: true }).extend({
  origin: z.string().optional(),
  fromLabels: z.literal(true).optional(),
})
export type Unlisted = z.infer<typeof unlistedSchema>

export const applyViewSchema = z.object({
  changes: z.array(fileChangeSchema),
  /** The number of objects that equal the file's and have another origin. */
  foreign: z.int(),
  /** Only if there are any. */
  unlisted: z.array(unlistedSchema).optional(),
  /** Only if there are any. */
  problems: z.array(problemSchema).optional(),
})
export type ApplyView = z.infer<typeof applyViewSchema>

/** Errors: apply_too_large. */
export function checkSize({ networks = {} }: ClusterFile): void {
  const entries = Object.values(networks)
  const parts = entries.reduce(
    (sum, { rules = [], routes = [], services = {} }) =>
      sum + rules.length + routes.length + Object.keys(services).length,
    0,
  )
  if (entries.length <= FILE_NETWORKS_MAX && parts <= FILE_PARTS_MAX) return
  const limit = `${FILE_NETWORKS_MAX} networks with ${FILE_PARTS_MAX} rules, routes and services in all`
  const why = `the file has ${entries.length} networks with ${parts} rules, routes and services; the limit of one apply is ${limit}`
  throw new OvlError("apply_too_large", why, { hint: "split it into files with different names" })
}

/** Errors: origin_missing (usage). */
export function checkNamed({ name, prune, adopt }: ApplyRequest): void {
  if (name !== undefined || !(prune || adopt)) return
  const why = adopt
    ? "it becomes the origin of what is adopted"
    : "only what a file of that name has created is removed"
  throw new OvlError("origin_missing", `${adopt ? "--adopt" : "--prune"}: the input has no name`, {
    hint: `add the top-level key \`name\`: ${why}`,
  })
}

/** Errors: nodes_too_old. */
export function requireFeatures(
  catalog: Parameters<typeof requireFeature>[0],
  { adopt, networks = {} }: ApplyRequest,
): void {
  requireFeature(catalog, "rules", "apply")
  if (adopt) requireFeature(catalog, "adoption", "apply --adopt")
  if (Object.values(networks).some(({ routes }) => routes?.length)) requireFeature(catalog, "network_routes", "a route")
  for (const use of Object.values(networks).flatMap(({ rules = [] }) => rules.map(featureOfRule)))
    if (use) requireFeature(catalog, use.feature, use.what)
  for (const entry of Object.values(networks).flatMap(({ services = {} }) => Object.values(services))) {
    const use = featureOfOptions({ ...entry, checkHost: entry["check-host"], checkPort: entry["check-port"] })
    if (use) requireFeature(catalog, use.feature, use.what)
  }
}

const PARTICIPLES = {
  create: "created",
  update: "changed",
  replace: "replaced",
  remove: "removed",
  keep: "not removed",
}

/** `2 created, 1 removed`. */
export function summaryOf(changes: readonly FileChange[]): string {
  const counts = Object.entries(PARTICIPLES).flatMap(([action, word]) => {
    const count = changes.filter((each) => each.action === action).length
    return count > 0 ? `${count} ${word}` : []
  })
  return counts.join(", ") || "no changes"
}

/** `network red`, `rule web to db in red`, `service web in red`. */
export function titleOf({ kind, name, network }: Pick<FileChange, "kind" | "name" | "network">): string {
  return `${kind} ${name}${kind === "network" ? "" : ` in ${network}`}`
}

const SIGNS = { create: "+", update: "~", replace: "-+", remove: "-", keep: "!" }

/** A line of the difference. */
export function changeText(change: FileChange): string {
  const details = change.action === "keep" ? "no longer in the file, but still in force" : change.details.join(", ")
  return `${SIGNS[change.action]} ${titleOf(change)}${details && ` (${details})`}`
}

/** Continues a sentence about the object. */
export function originText({ origin, fromLabels }: Pick<Unlisted, "origin" | "fromLabels">): string {
  if (fromLabels) return "is defined by the labels of its members"
  return origin === undefined ? "was not created by a named file" : `belongs to the file ${origin}`
}

/** A line of the difference. */
export function unlistedText(unlisted: Unlisted): string {
  return `? ${titleOf(unlisted)} (in force, not in the file: it ${originText(unlisted)})`
}
