/** Lists the labs of this machine and resolves `--name`. */
import { existsSync } from "node:fs"
import { OvlError } from "../base/errors.ts"
import { bareIp } from "../model/addresses/ip.ts"
import { inspectFaults } from "./faults/enforce.ts"
import type { FaultView } from "./faults/fault.ts"
import { loadFaults } from "./faults/saved-faults.ts"
import { daemonPid } from "./host/daemon.ts"
import { listHosts } from "./host/namespaces.ts"
import { poweredOffHosts } from "./host/power-state.ts"
import { refuseOnLabHost } from "./lock.ts"
import { isLabOfRun } from "./run/run-record.ts"
import { LAB_RUN_ROOT, listLabNames, LabPaths } from "./paths.ts"
import { sitesOfHosts } from "./sites/reach.ts"
import { desiredUnderlay } from "./underlay/desired.ts"

export interface LabView {
  name: string
  /**
   * The lab's hosts. `daemon` is a pid, or null if no daemon runs, as on the outside host. A site's router has the name
   * of its `site`.
   */
  hosts: { name: string; daemon: number | null; site?: string; power?: "on" | "off"; address?: string | null }[]
  faults: FaultView[]
}

/** Lists the labs of this machine with their hosts and faults. Errors: lab_inside. */
export function listLabs(): LabView[] {
  refuseOnLabHost()
  return listLabNames().map((name) => {
    const paths = new LabPaths(name)
    const topology = paths.loadTopology()
    const sites = sitesOfHosts(topology ?? { hosts: [] })
    const cabled = topology ? desiredUnderlay(topology).hosts : []
    const off = poweredOffHosts(paths)
    const hosts: LabView["hosts"] = [...listHosts(paths), ...off].sort().map((host) => ({
      name: host,
      daemon: daemonPid(paths, host),
      site: sites.get(host),
      power: off.includes(host) ? "off" : "on",
      address: cabled.find((each) => each.name === host)?.addresses.map(bareIp)[0] ?? null,
    }))
    return { name, hosts, faults: inspectFaults(paths, loadFaults(paths)) }
  })
}

export type LabHosts = { name: string; hosts: { name: string; daemon: number | null }[] }

/** Lists only the labs' hosts, which also works outside the namespaces of a user's labs. Errors: lab_inside. */
export function listLabHosts(): LabHosts[] {
  refuseOnLabHost()
  return listLabNames().map((name) => {
    const paths = new LabPaths(name)
    return { name, hosts: listHosts(paths).map((host) => ({ name: host, daemon: daemonPid(paths, host) })) }
  })
}

/**
 * Returns `name` if that lab exists; without a name, the only lab that is up. Errors: lab_not_found, lab_ambiguous
 * (usage), lab_inside.
 */
export function resolveLabName(name?: string): string {
  refuseOnLabHost()
  const labs = listLabNames()
  if (name !== undefined) {
    if (labs.includes(name)) return name
    throw new OvlError("lab_not_found", `no lab ${name}`, { hint: hintOf(labs) })
  }
  // A test suite that runs meanwhile must not make the user's own lab ambiguous.
  const lasting = labs.filter((lab) => !isLabOfRun(new LabPaths(lab)))
  const [only, ...others] = lasting.length > 0 ? lasting : labs
  if (only === undefined) throw new OvlError("lab_not_found", "no lab is up", { hint: hintOf([]) })
  if (others.length === 0) return only
  throw new OvlError("lab_ambiguous", `several labs are up: ${labs.join(", ")}`, { hint: "choose one with --name" })
}

function hintOf(labs: string[]): string {
  if (labs.length > 0) return `labs that are up: ${labs.join(", ")}`
  const isHidden = process.geteuid?.() !== 0 && existsSync(LAB_RUN_ROOT)
  return `create one with \`ovl lab up\`${isHidden ? "; root's labs need sudo" : ""}`
}
