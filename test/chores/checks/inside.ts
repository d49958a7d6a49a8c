/** The addresses, routes and sysctls in each workload of `ovl run` and each attached namespace. */
import { readFileSync } from "node:fs"
import { withNamespace } from "../../../src/linux/namespaces.ts"
import { run } from "../../support/host.ts"
import {
  endpointsOf,
  hasOpenEgress,
  hostOf,
  isContainer,
  isCurrentOn,
  liveWorkloads,
  sysctlsOf,
  type Workload,
} from "../model.ts"
import { addressesOf } from "../reachability.ts"
import { hasEgressInterface, routesOf } from "../routing.ts"
import { type Check, differences, namespaceOf } from "./check.ts"
import { BEHIND_NODE } from "../steps/routes.ts"

interface KernelRoute {
  type?: string
  dst: string
  gateway?: string
  dev?: string
}

const OVERLAY_ADDRESS = /^10\.65\.|^fd00:65:/
const EGRESS_ADDRESS = /^172\./

/** An interface's sysctls are checked only while the workload has that interface. */
function knownSysctls(workload: Workload): [string, string][] {
  const own = endpointsOf(workload)
  const isKnown = (device: string | undefined) => device === undefined || own.some(({ ifname }) => ifname === device)
  return Object.entries(sysctlsOf(workload)).filter(([key]) => isKnown(/\.conf\.(\w+)\./.exec(key)?.[1]))
}

function expectedOf(workload: Workload): string[] {
  return [
    ...endpointsOf(workload).flatMap((link) =>
      addressesOf(link)
        .filter((address) => address !== link.ip || !link.lost.includes("address"))
        .map((address) => `${address} on ${link.ifname}`),
    ),
    ...(hasEgressInterface(workload) ? ["egress interface"] : []),
    ...routesOf(workload).map(({ destination, via }) => `${destination} via ${via ?? "egress"}`),
    ...knownSysctls(workload).map(([key, value]) => `${key}=${value}`),
  ]
}

/** Call in the workload's namespace. The table `local` has its addresses. */
function foundIn(workload: Workload): string[] {
  const routes = JSON.parse(run("ip -j route show table all")) as KernelRoute[]
  const lineOf = ({ type, dst, gateway, dev }: KernelRoute) => {
    if (type === "local" && OVERLAY_ADDRESS.test(dst)) return `${dst} on ${dev}`
    if (type === "local" && EGRESS_ADDRESS.test(dst)) return "egress interface"
    return gateway?.includes(".") ? `${dst} via ${EGRESS_ADDRESS.test(gateway) ? "egress" : gateway}` : []
  }
  const sysctl = (key: string) => readFileSync(`/proc/sys/${key.replaceAll(".", "/")}`, "utf8").trim()
  return [
    ...routes.filter(({ dst }) => dst !== BEHIND_NODE).flatMap(lineOf),
    ...knownSysctls(workload).map(([key]) => `${key}=${sysctl(key)}`),
  ]
}

export const inside: Check = (site, model) =>
  liveWorkloads(model)
    .filter((each) => !isContainer(each) && !hasOpenEgress(each) && isCurrentOn(hostOf(model, each), each))
    .flatMap((each) => {
      const found = withNamespace(namespaceOf(site, each), () => foundIn(each))
      return differences("inside", each.name, expectedOf(each), found)
    })
