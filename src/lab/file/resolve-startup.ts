/** Resolves what a lab file sets up inside a workload: `routes`, `sysctls` and `exec`. */
import { familyOf } from "../../model/addresses/ip.ts"
import { subnetOfAddress } from "../../model/addresses/network-subnets.ts"
import type { NetworkRecord } from "../../model/network.ts"
import { isDefaultRoute, isWayOut, parseRoute, parseRoutes, routerRoutes } from "../../model/routes.ts"
import { checkSysctl } from "../../model/sysctls.ts"
import { interfacesOf, type LabRoute, type LabWorkload } from "../topology.ts"
import { type MistakeReport, UniqueValues } from "../../model/file/file-error.ts"
import type { WorkloadEntry } from "./schema.ts"
import type { Path } from "../../model/file/yaml-source.ts"

/** Without subnets if the cluster chooses them. */
export type FileNetwork = Pick<NetworkRecord, "subnets" | "routers" | "internal">

/** As `ip route` writes it, or in the form of `--route`. */
const ROUTE = /^([^\s=]+)(?:\s+via\s+|\s*=\s*)(\S+)(?:\s+dev\s+(\S+))?$/

/** `networks`: those of the workload; null if one is invalid. */
export function resolveStartup(
  workload: LabWorkload,
  entry: WorkloadEntry,
  networks: readonly FileNetwork[] | null,
  report: MistakeReport,
): Pick<LabWorkload, "routes" | "sysctls" | "exec"> {
  const path = ["workloads", workload.name]
  const exec =
    typeof entry.exec === "string"
      ? [commandOf([...path, "exec"], entry.exec, report)]
      : (entry.exec ?? []).map((command, at) => commandOf([...path, "exec", at], command, report))
  const destinations = new UniqueValues()
  const routes = (entry.routes ?? []).flatMap((text, at) => {
    const route = networks && routeOf([...path, "routes", at], text, networks, report)
    if (route === null) return []
    const why = whyUnusable(route, workload, exec.length > 0, destinations)
    if (why !== null) report.add([...path, "routes", at], why)
    return [route]
  })
  if (networks && !routes.some(isDefaultRoute)) routes.push(...routesByRouter(workload, networks))
  if (workload.publish.length > 0 && routes.some(isDefaultRoute))
    report.add([...path, "ports"], "a workload whose default route is a router cannot publish ports")
  const sysctls = Object.entries(entry.sysctls ?? {}).map(([key, value]) => {
    const text = typeof value === "boolean" ? String(Number(value)) : report.text([...path, "sysctls", key])
    return [report.validate([...path, "sysctls", key], () => checkSysctl(key, text)) ?? key, text]
  })
  return {
    ...(routes.length > 0 && { routes }),
    ...(sysctls.length > 0 && { sysctls: Object.fromEntries(sysctls) }),
    ...(exec.length > 0 && { exec }),
  }
}

/** A string is run by `sh -c`, as in a Dockerfile; a list is the argument vector, with scalars as they are written. */
export function commandOf(path: Path, command: string | boolean | readonly unknown[], report: MistakeReport): string[] {
  return Array.isArray(command) ? command.map((_, at) => report.text([...path, at])) : ["sh", "-c", report.text(path)]
}

function routeOf(path: Path, text: string, networks: readonly FileNetwork[], report: MistakeReport): LabRoute | null {
  const [, dst, via, dev = null] = ROUTE.exec(text.trim()) ?? []
  if (dst === undefined) {
    report.add(path, `${text}: write "default via ADDRESS" or "SUBNET via ADDRESS"; add other routes with exec`)
    return null
  }
  return report.validate(path, () => {
    const route = parseRoute(`${dst}=${via}`)
    const at = networks.findIndex(({ subnets }) => subnetOfAddress(subnets, route.via))
    if (at < 0 || (dev !== null && dev !== `eth${at}`)) return { ...route, dev, afterExec: true }
    parseRoutes([`${dst}=${via}`], networks)
    return { ...route, dev: `eth${at}`, afterExec: false }
  })
}

function routesByRouter(workload: LabWorkload, networks: readonly FileNetwork[]): LabRoute[] {
  const own = interfacesOf(workload).map(({ address, address6 }, at) => {
    return { network: networks[at]!, ip: address, ip6: address6, dev: `eth${at}` }
  })
  const wayOut = own.find(isWayOut)
  if (!wayOut) return []
  return routerRoutes(wayOut).map((route) => ({ ...route, dev: wayOut.dev, afterExec: false, byRouter: true }))
}

function whyUnusable(route: LabRoute, workload: LabWorkload, hasExec: boolean, seen: UniqueValues): string | null {
  const { dst, via, dev, afterExec } = route
  if (seen.claim(`${familyOf(via)} ${dst}`, via) !== null) return `a second route to ${dst}`
  if (interfacesOf(workload).some(({ address, address6 }) => via === address || via === address6))
    return `${via} is the address of ${workload.name} itself`
  if (!afterExec || hasExec) return null
  return `${via} is in no subnet that this file gives ${dev ?? `a network of ${workload.name}`}, and no exec adds an address`
}
