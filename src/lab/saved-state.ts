/**
 * The saved state of a lab (lab.json): its topology and the objects that were created for it. A later `up` removes only
 * these objects when the file no longer has them, never those that were created by hand. Saved before the first change,
 * and again at the end without the removed objects.
 */
import * as z from "zod"
import { nameSchema } from "../model/names.ts"
import { type Topology, topologySchema } from "./topology.ts"

const savedNodeSchema = z.strictObject({ name: nameSchema, address: z.string(), role: z.enum(["server", "client"]) })
export type SavedNode = z.infer<typeof savedNodeSchema>

/** `asked` is the request as JSON: if it differs, the workload is replaced. */
const savedWorkloadSchema = z.strictObject({ name: nameSchema, host: nameSchema, asked: z.string() })

/** `asked`: as for workloads. */
const savedNetworkSchema = z.strictObject({ name: nameSchema, asked: z.string() })

export const labStateSchema = z.strictObject({
  topology: topologySchema,
  nodes: z.array(savedNodeSchema),
  networks: z.array(savedNetworkSchema),
  workloads: z.array(savedWorkloadSchema),
  /** By `<service>.<network>`. Left out if there are none, because an older release refuses the key. */
  services: z.array(z.strictObject({ name: z.string() })).optional(),
  /** By `ruleName`; left out likewise. */
  rules: z.array(z.strictObject({ name: z.string() })).optional(),
  /** By `routeName`; left out likewise. */
  routes: z.array(z.strictObject({ name: z.string() })).optional(),
  /** Left out likewise. */
  tenants: z.array(z.strictObject({ name: z.string() })).optional(),
})
export type LabState = z.infer<typeof labStateSchema>

export function savedNodes({ hosts }: Topology): SavedNode[] {
  return hosts.map(({ name, address, role }) => ({ name, address, role }))
}

/** Without what changes in place, and without `secure: false`, which older releases left out. */
export function savedNetworks({ networks }: Topology): LabState["networks"] {
  return networks.map(({ closed, flows, ...network }) => {
    return { name: network.name, asked: JSON.stringify({ ...network, secure: network.secure || undefined }) }
  })
}

export function savedWorkloads({ workloads }: Topology): LabState["workloads"] {
  return workloads.map((workload) => ({
    name: workload.name,
    host: workload.host,
    asked: JSON.stringify(workload),
  }))
}

/** Union by name; an entry of `now` replaces the one of `before` with the same name. */
export function mergeByName<T extends { name: string }>(before: readonly T[], now: readonly T[]): T[] {
  const names = new Set(now.map((each) => each.name))
  return [...now, ...before.filter((each) => !names.has(each.name))]
}
