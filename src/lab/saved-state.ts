/**
 * The saved state of a lab (lab.json): its topology and the objects that were created for it. A later `up` removes only
 * these objects when the file no longer has them, never objects that were created by hand. The state is saved before
 * the first change, and again at the end without the removed objects.
 */
import * as z from "zod"
import { nameSchema } from "../model/names.ts"
import { type Topology, topologySchema } from "./topology.ts"
import { IN_PLACE_SETTINGS } from "../model/networks/setting-table.ts"

const savedNodeSchema = z.strictObject({ name: nameSchema, address: z.string(), role: z.enum(["server", "client"]) })
export type SavedNode = z.infer<typeof savedNodeSchema>

/** A saved workload. `asked` is its definition as JSON; if the file's definition differs, the workload is replaced. */
const savedWorkloadSchema = z.strictObject({ name: nameSchema, host: nameSchema, asked: z.string() })

/** A saved network. `asked` is its definition as JSON; if the file's definition differs, the network is replaced. */
const savedNetworkSchema = z.strictObject({ name: nameSchema, asked: z.string() })

/** Releases up to 0.6.0 leave an empty list out. */
const namesSchema = z.array(z.strictObject({ name: z.string() })).default([])

export const labStateSchema = z.strictObject({
  topology: topologySchema,
  nodes: z.array(savedNodeSchema),
  networks: z.array(savedNetworkSchema),
  workloads: z.array(savedWorkloadSchema),
  /** The lab's services, as `<service>.<network>`. */
  services: namesSchema,
  /** The lab's rules, named by `ruleName`. */
  rules: namesSchema,
  /** The lab's routes, named by `routeName`. */
  routes: namesSchema,
  /** The lab's records and zones, as `<network> <name>`. */
  names: namesSchema,
  /** The lab's tenants. */
  tenants: namesSchema,
})
export type LabState = z.infer<typeof labStateSchema>

export function savedNodes({ hosts }: Topology): SavedNode[] {
  return hosts.map(({ name, address, role }) => ({ name, address, role }))
}

/**
 * Returns the networks for lab.json. `asked` omits the settings that change in place, and `secure: false`, which older
 * releases left out.
 */
export function savedNetworks({ networks }: Topology): LabState["networks"] {
  return networks.map((network) => {
    const asked = { ...network, secure: network.secure || undefined }
    for (const { field, inPlace } of IN_PLACE_SETTINGS) if (inPlace === "freely") delete asked[field]
    return { name: network.name, asked: JSON.stringify(asked) }
  })
}

/** Returns the workloads for lab.json. `asked` omits `ready`, whose change replaces no workload. */
export function savedWorkloads({ workloads }: Topology): LabState["workloads"] {
  return workloads.map(({ ready, ...workload }) => ({
    name: workload.name,
    host: workload.host,
    asked: JSON.stringify(workload),
  }))
}

/** Merges two lists by name. An entry of `now` replaces the entry of `before` with the same name. */
export function mergeByName<T extends { name: string }>(before: readonly T[], now: readonly T[]): T[] {
  const names = new Set(now.map((each) => each.name))
  return [...now, ...before.filter((each) => !names.has(each.name))]
}
