/**
 * Checks the inside of each workload: what ovl and the file put there must be there. Anything that the workload has
 * added is accepted. So are its changes to ovl's values, if it runs programs or is on a network that allows spoofing.
 */
import { VXLAN_OVERHEAD_V4_BYTES } from "../../../base/limits.ts"
import { familyOf, subnetOfInterface, formatSubnet, bareIp } from "../../../model/addresses/ip.ts"
import { macOfAddress } from "../../../model/addresses/mac.ts"
import { addressesOf, type EndpointView } from "../../../model/endpoints/endpoint.ts"
import type { NetworkView } from "../../../model/networks/network.ts"
import { WIREGUARD_OVERHEAD_BYTES } from "../../../model/tunnel/addresses.ts"
import { link, NetlinkSocket, type KernelRoute } from "../../../netlink/index.ts"
import { waitForReady } from "../../cluster/readiness.ts"
import { routeState, sysctlOf } from "../../cluster/settings.ts"
import {
  commandText,
  describeExit,
  hasDoneItsJob,
  type ObservedWorkload,
  pendingSteps,
  awaitsReady,
} from "../../cluster/startup-state.ts"
import { type Inside, readInside } from "../../host/inside.ts"
import { hasCommand, isHeldAtStart, routeWords, runsPrograms } from "../../topology.ts"
import { HOST_LINK } from "../../underlay/desired.ts"
import type { Check, Findings } from "../check.ts"
import { isTunnelled, type VerifiedHost, type VerifiedWorkload, type VerifyContext } from "../context.ts"

const OVERLAY_MAC_PREFIX = "02:42:"

/** An interface as ovl has made it. */
interface Expected {
  name: string
  mac: string
  mtu: number
  addresses: string[]
  /** The interface's routes. `isOptional` marks a route that the workload may delete. */
  routes: { dst: string; via: string | null; isOptional?: boolean }[]
}

export function workloadChecks(context: VerifyContext): Check[] {
  const interfaces = context.workloads.map((workload) => ({
    name: `${workload.name}: interfaces and routes`,
    run: (findings: Findings) => checkInterfaces(context, workload, findings),
  }))
  const startups = context.observed.flatMap((observed): Check[] => {
    const { name, command, exec, routes, sysctls, ownAddresses: addresses, image, after, ready } = observed.workload
    if (observed.view.status === "exited" || observed.view.restarting)
      return [{ name: `${name}: has exited`, run: (findings) => checkExit(observed, findings) }]
    if (observed.view.paused)
      return [{ name: `${name}: is paused`, run: (findings) => findings.fail("`ovl lab unpause` continues it") }]
    const keys = Object.entries({ addresses, exec, routes, sysctls, image, command: command[0], after, ready }).filter(
      ([, value]) => value,
    )
    const title = `${name}: ${keys.map(([key]) => key).join(", ")} of the file`
    return (addresses ?? exec ?? routes ?? sysctls ?? image ?? ready) || isHeldAtStart(observed.workload)
      ? [{ name: title, run: (findings) => checkStartup(context, observed, findings) }]
      : []
  })
  return [...interfaces, ...startups]
}

async function checkExit(observed: ObservedWorkload, findings: Findings): Promise<void> {
  const { text, lines } = await describeExit(observed)
  const starter = observed.view.restarting ? "its restart policy" : "`ovl lab up`"
  const failure = `${[text, lines.join(" | ")].filter(Boolean).join(": ")}; ${starter} starts it again`
  findings.expect(hasDoneItsJob(observed) && hasCommand(observed.workload), text, failure)
}

async function checkStartup({ paths }: VerifyContext, observed: ObservedWorkload, findings: Findings): Promise<void> {
  const { workload, netns } = observed
  for (const step of pendingSteps(observed)) {
    if (step.do === "workload-exec") findings.fail(`exec[${step.at}] ${commandText(step.command)} has not succeeded`)
    else if (step.do === "workload-route") findings.fail(`the route ${routeWords(step.route).join(" ")} is missing`)
    else if (step.do === "workload-address") findings.fail(`${step.dev} does not have ${step.address}`)
    else if (step.do === "workload-continue") findings.fail("the command has not started")
    else findings.fail(`${step.key} is ${sysctlOf(netns, step.key) || "missing"}, not ${step.value}`)
  }
  if (workload.ready) {
    const once = { ...workload, ready: { ...workload.ready, timeoutMs: 0 } }
    const isReady = !awaitsReady(observed) || (await waitForReady(paths, once)) === null
    findings.expect(isReady, "it has become ready", "it has not become ready; `ovl lab up` waits for it again")
  }
  if (workload.exec) findings.pass("exec has succeeded")
  if (hasCommand(workload)) findings.pass("the command runs")
  const inside = readInside(netns)
  for (const route of workload.routes ?? [])
    findings.pass(`${routeWords(route).join(" ")}: ${routeState(route, inside)}`)
  for (const key of Object.keys(workload.sysctls ?? {})) {
    const value = sysctlOf(netns, key)
    if (value === null) findings.unknown(`${key} cannot be read`)
    else findings.pass(`${key}: ${value}`)
  }
}

function checkInterfaces(context: VerifyContext, workload: VerifiedWorkload, findings: Findings): void {
  const inside = readInside(workload.netns)
  const mayChange = allowsSpoof(workload) || runsPrograms(workload.wanted)
  for (const expected of expectedInterfaces(context, workload)) {
    const actual = inside.links.find(({ name }) => name === expected.name)
    if (!actual) {
      findings.fail(`${expected.name} is missing`)
      continue
    }
    const is = linkText(actual)
    const wanted = linkText({ ...expected, up: true })
    if (is === wanted) findings.pass(is)
    else findings.expect(mayChange, `${is}, by the workload`, `${is}, not ${wanted}`)
    if (actual.up) checkAddressesAndRoutes(expected, actual, inside, allowsSpoof(workload), findings)
  }
  const secure = workload.endpoints.flatMap(({ network }) => (network.secure ? network.subnets : []))
  for (const { subnet } of secure.filter(({ subnet }) => isIpv4(subnet))) {
    const exists = inside.routes.some(({ type, dst }) => type === "unreachable" && dst === subnet)
    findings.expect(exists, `unreachable ${subnet}`, `the route unreachable ${subnet} is missing`)
  }
}

function allowsSpoof({ endpoints }: VerifiedWorkload): boolean {
  return endpoints.some(({ network }) => network.allowSpoof)
}

function linkText({ name, mac, mtu, up }: { name: string; mac: string | null; mtu: number; up: boolean }): string {
  return `${name} ${mac} mtu ${mtu} ${up ? "up" : "down"}`
}

/** Checks an interface's addresses and routes. With `mayReaddress`, it may have other addresses or be a bridge port. */
function checkAddressesAndRoutes(
  expected: Expected,
  { name, index, addresses, master, ipv6 }: Inside["links"][number],
  { links, routes }: Inside,
  mayReaddress: boolean,
  findings: Findings,
): void {
  const isEnabled = (address: string) => isIpv4(address) || ipv6
  const missing = expected.addresses.filter((address) => isEnabled(address) && !addresses.includes(address))
  for (const address of missing) {
    const isMoved = master !== null || links.some((other) => other.addresses.includes(address))
    const isReplaced = addresses.some((own) => familyOf(own) === familyOf(address))
    const fact = `${name} does not have ${address}`
    findings.expect(mayReaddress && (isMoved || isReplaced), `${fact}, by the workload`, fact)
  }
  if (addresses.length > 0) findings.pass(`${name} has ${addresses.join(" ")}`)
  if (missing.length > 0) return
  for (const { dst, via, isOptional } of expected.routes.filter((route) => isEnabled(route.via ?? route.dst))) {
    const text = `${dst}${via === null ? "" : ` via ${via}`} dev ${name}`
    const isThere = (route: KernelRoute) => route.dst === dst && route.family === familyOf(via ?? dst)
    if (routes.some((route) => isThere(route) && route.via === via && route.index === index)) findings.pass(text)
    else if (routes.some((route) => isThere(route) && route.type === "unicast")) findings.pass(`${text}: replaced`)
    else findings.expect(isOptional === true, `${text}: deleted by the workload`, `the route ${text} is missing`)
  }
}

function expectedInterfaces(context: VerifyContext, workload: VerifiedWorkload): Expected[] {
  const { endpoints, egress, host } = workload
  const own = endpoints.map(
    ({ network, endpoint }): Expected => ({
      name: endpoint.ifname,
      mac: macOf(endpoint),
      mtu: overlayMtu(context, network),
      addresses: [...new Set(addressesOf(endpoint))],
      routes: network.subnets.map(({ subnet }) => ({ dst: subnet, via: null })),
    }),
  )
  if (!egress) return own
  const routes = [
    { dst: formatSubnet(subnetOfInterface(egress.ip)), via: null },
    { dst: "default", via: egress.gateway, isOptional: allowsSpoof(workload) },
  ]
  const mac = macOfAddress(bareIp(egress.ip))
  const mtu = underlayMtu(host)
  return [...own, { name: egress.ifname, mac, mtu, addresses: [egress.ip], routes }]
}

/** Expected MAC: 02:42 and the IPv4 address, unless the endpoint has no IPv4 address or a requested MAC. */
function macOf({ ip, mac }: EndpointView): string {
  const derived = ip && isIpv4(ip) ? macOfAddress(bareIp(ip)) : mac
  return mac.startsWith(OVERLAY_MAC_PREFIX) ? derived : mac
}

function isIpv4(address: string): boolean {
  return !address.includes(":")
}

/**
 * Returns a network's expected MTU: the MTU in its specification, or else the smallest underlay MTU of the hosts with
 * workloads on it, minus the overhead of VXLAN, and of WireGuard if two of these hosts use the tunnel.
 */
function overlayMtu({ workloads, topology }: VerifyContext, { name, secure }: NetworkView): number {
  const requested = topology.networks.find((each) => each.name === name)?.mtu
  const attached = workloads.filter(({ endpoints }) => endpoints.some(({ network }) => network.name === name))
  const hosts = [...new Set(attached.map(({ host }) => host))]
  const usesTunnel = hosts.some((from) => hosts.some((to) => isTunnelled({ secure }, from, to)))
  const overhead = VXLAN_OVERHEAD_V4_BYTES + (usesTunnel ? WIREGUARD_OVERHEAD_BYTES[4] : 0)
  return requested ?? Math.min(...hosts.map(underlayMtu)) - overhead
}

function underlayMtu(host: VerifiedHost): number {
  using socket = NetlinkSocket.open({ namespace: host.netns })
  return link.get(socket, HOST_LINK)?.mtu ?? 0
}
