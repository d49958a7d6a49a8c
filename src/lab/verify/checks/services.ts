/**
 * Checks services with real connections. Each carries a marker, and a capture at each member shows which member
 * received it.
 */
import { bareIp } from "../../../model/addresses/ip.ts"
import { admitsClient } from "../../../model/ports/sources.ts"
import { OvlError } from "../../../base/errors.ts"
import type { ServiceView } from "../../../model/services/service.ts"
import { findPort, formatServicePort, type ServicePort, vipsOf } from "../../../model/services/settings.ts"
import { listInLab } from "../../cluster/observe.ts"
import type { ReachExpectation } from "../../expectation.ts"
import { PROGRAM_START_MS, REPLY_TIMEOUT_MS, SILENCE_MS } from "../../limits.ts"
import { areConnected, qualifiedName } from "../../topology.ts"
import { CaptureSet, newMarkers } from "../capture.ts"
import type { Cause } from "../causes.ts"
import { type Findings, type LabCheck, runChecks } from "../check.ts"
import { areInTouch, isPaused, type VerifiedWorkload, type VerifyContext } from "../context.ts"
import { askByUdp, openTestListeners, readGreeting, type TestListener } from "../test-listeners.ts"
import { rulesOn } from "./rules.ts"
import { besideFaults } from "./faults.ts"

const HEALTH_POLL_MS = 100
/**
 * The most rounds of connections, each with one connection per member. One round may miss a member, because other
 * clients may take turns in between and frames may be lost.
 */
const ROUNDS_MAX = 4

type Destination = Pick<ServicePort, "protocol" | "port"> & { address: string }

/** Checks the file's services, after waiting for their members' first health checks. Updates `context.services`. */
export async function checkServices(context: VerifyContext): Promise<LabCheck[]> {
  const { topology, hosts } = context
  const { client } = hosts.find(({ status }) => status.cluster.leader !== null) ?? hosts[0]!
  const until = Date.now() + PROGRAM_START_MS
  const isStarting = ({ members, intervalMs }: ServiceView) =>
    members.some(({ health }) => health === "critical") && Date.now() < until + Math.min(intervalMs, PROGRAM_START_MS)
  for (; context.services.some(isStarting); context.services = await listInLab(client, "services"))
    await Bun.sleep(HEALTH_POLL_MS)
  using _listeners = await openTestListeners(context.services.flatMap((each) => memberListeners(context, each)))
  return await runChecks(
    (topology.services ?? []).map((spec) => ({
      name: `service ${spec.name} on ${spec.network}: answers from its passing members${besideFaults(context, spec.network)}`,
      run: (findings) => checkService(context, serviceNamed(context, qualifiedName(spec)), findings),
    })),
  )
}

function serviceNamed({ services }: VerifyContext, name: string): ServiceView {
  const found = services.find((each) => qualifiedName(each) === name)
  if (!found) throw new OvlError("lab_incomplete", `service ${name} is missing`)
  return found
}

/** Returns the service's members that are workloads of the lab. */
export function membersIn({ workloads }: VerifyContext, service: ServiceView) {
  return service.members.flatMap(({ name, health }) =>
    workloads.flatMap((workload) =>
      workload.endpoints.flatMap(({ endpoint }) => (endpoint.name === name ? { workload, endpoint, health } : [])),
    ),
  )
}

/**
 * Returns test listeners for members that run no program. Only passing members get one, because a listener would make a
 * failing member pass.
 */
export function memberListeners(context: VerifyContext, service: ServiceView): TestListener[] {
  const address = service.vip6 ? "::" : "0.0.0.0"
  // A range is tried at its first port, and a published range may begin elsewhere in it.
  const published = service.publish.flatMap((mapping) => findPort(service, mapping) ?? [])
  const ports = new Map([...service.ports, ...published].map((each) => [`${each.port}/${each.protocol}`, each]))
  return membersIn(context, service)
    .filter(({ health }) => health === "passing")
    .flatMap(({ workload: { netns, name } }) =>
      Array.from(ports.values(), ({ protocol, target }) => ({ netns, name, protocol, address, port: target })),
    )
}

async function checkService(context: VerifyContext, service: ServiceView, findings: Findings): Promise<void> {
  const passing = membersIn(context, service).flatMap(({ workload, health }) => (health === "passing" ? workload : []))
  const others = service.members.filter(({ health }) => health !== "passing")
  const states = others.map(({ name, health, output }) => `${name} is ${health}${output && ` (${output})`}`)
  if (passing.length === 0) return findings.fail(["no workload of the lab is a passing member", ...states].join(": "))
  for (const state of states) findings.pass(state)
  for (const { name } of passing.filter(({ name }) => isPaused(context, name)))
    findings.fail(`${name} is paused, and still gets connections`)
  await checkPublished(context, service, passing, findings)
  for (const address of vipsOf(service))
    for (const port of service.ports) {
      const clients = clientsOf(context, service, passing, { ...port, address })
      if (clients.length === 0) findings.fail(`${address} ${formatServicePort(port)}: no workload can call a member`)
      await Promise.all(clients.map((client) => checkClient(context, service, client, { ...port, address }, findings)))
    }
}

/** A workload that calls a service. `expected` members must get its connections; `uncertain` members may get them. */
interface Client {
  workload: VerifiedWorkload
  expected: string[]
  uncertain: string[]
}

async function checkClient(
  context: VerifyContext,
  service: ServiceView,
  { workload, expected, uncertain }: Client,
  port: ServicePort & Destination,
  findings: Findings,
): Promise<void> {
  const reached = new Set<string>()
  const timeoutMs = expected.length > 0 ? REPLY_TIMEOUT_MS : SILENCE_MS
  for (let round = 0; round === 0 || (round < ROUNDS_MAX && !expected.every((name) => reached.has(name))); round++)
    for (const name of await receivers(context, service, workload.netns, port, timeoutMs)) reached.add(name)
  const certain = [...reached].filter((name) => !uncertain.includes(name))
  const what = `${workload.name} to ${port.address} ${formatServicePort(port)}`
  if (reached.size > 0 || expected.length === 0) return findings.expectRows(what, certain, expected)
  const packet = { from: workload, to: port.address, port: { protocol: port.protocol, number: port.port } }
  await findings.lost(`${what}: missing: ${expected.join(", ")}`, () => context.tracer.causeOf(packet))
}

/** Checks the service's published ports from the outside host, on each node that is connected to all members. */
async function checkPublished(
  context: VerifyContext,
  service: ServiceView,
  members: VerifiedWorkload[],
  findings: Findings,
): Promise<void> {
  const { topology, outside } = context
  const peers = [outside, ...members.map(({ host }) => host)]
  const hosts = context.hosts.filter(
    ({ name, wanted }) => !wanted.site && peers.every((peer) => areConnected(topology, name, peer.name)),
  )
  const isAdmitted = admitsClient(service.publishFrom, bareIp(topology.outside.underlay))
  const [rounds, timeoutMs] = isAdmitted ? [ROUNDS_MAX, REPLY_TIMEOUT_MS] : [1, SILENCE_MS]
  for (const { protocol, address, hostPort: port } of service.publish)
    for (const { name, vtep } of hosts.filter((each) => [each.vtep, "0.0.0.0"].includes(address ?? each.vtep))) {
      let reached: string[] = []
      for (let round = 0; round < rounds && reached.length === 0; round++)
        reached = await receivers(context, service, outside.netns, { protocol, address: vtep, port }, timeoutMs)
      const fact = `${outside.name} to ${name} at ${protocol} ${port}: ${reached.join(", ") || "no member"}`
      if (isAdmitted) findings.expect(reached.length > 0, fact, fact)
      else findings.expect(reached.length === 0, `${fact}, as publish-from says`, `${fact}, despite publish-from`)
    }
}

/**
 * Picks one client on each node, because each node translates service addresses by itself. It prefers a client that
 * reaches the most members and is not a member itself. A member must not be reached without a rule, and need not be
 * reached across a fault.
 */
function clientsOf(
  context: VerifyContext,
  { network }: ServiceView,
  members: VerifiedWorkload[],
  { address, protocol, target: port }: ServicePort & Destination,
): Client[] {
  const { isClosed, passes } = rulesOn(context, network)
  const clientOf = (from: VerifiedWorkload): Client => {
    const { uncertain = [], expected = [] } = Object.groupBy(members, (to) => {
      if (!areInTouch(context, from, to) || (isClosed && to === from)) return "uncertain"
      return passes({ from, to, address, protocol, port }) ? "expected" : "refused"
    })
    return { workload: from, expected: expected.map(({ name }) => name), uncertain: uncertain.map(({ name }) => name) }
  }
  const rank = ({ workload, expected }: Client) => 2 * expected.length + Number(!members.includes(workload))
  const candidates = context.workloads
    .filter(({ wanted }) => wanted.networks.includes(network))
    .map(clientOf)
    .filter(({ uncertain }) => uncertain.length < members.length)
    .sort((a, b) => rank(a) - rank(b))
  return [...new Map(candidates.map((each) => [each.workload.host, each])).values()]
}

/** The workloads that receive the data of one round of connections. */
async function receivers(
  context: VerifyContext,
  service: ServiceView,
  netns: string,
  { protocol, address, port }: Destination,
  timeoutMs = REPLY_TIMEOUT_MS,
): Promise<string[]> {
  using captures = new CaptureSet()
  const members = membersIn(context, service).flatMap(({ workload: { name, netns, egress }, endpoint }) =>
    [endpoint, egress ?? []].flat().map(({ ifname }) => ({ name, capture: captures.open(netns, ifname) })),
  )
  const marker = newMarkers("service")(service.name)
  const connect = () =>
    protocol === "tcp"
      ? readGreeting(netns, address, port, timeoutMs, `${marker}\r\n\r\n`)
      : askByUdp(netns, address, marker, timeoutMs, port)
  await captures.readDuring(Promise.all(service.members.map(connect)))
  await captures.waitUntil(() => true)
  return members.flatMap(({ name, capture }) => (capture.received(marker) ? name : []))
}

/**
 * Checks an expectation about a service. Only delivery to a member counts, because another network's service may answer
 * at the same address.
 */
export async function checkServiceReach(
  context: VerifyContext,
  netns: string,
  { from, to, holds, port, service: name }: ReachExpectation,
  findings: Findings,
  findCause: (address: string) => Promise<Cause | null>,
): Promise<void> {
  const service = serviceNamed(context, name!)
  const vips = vipsOf(service)
  for (const address of vips.includes(to) ? [to] : vips) {
    const destination = { protocol: port!.protocol, port: port!.number, address }
    const reached = await receivers(context, service, netns, destination, holds ? REPLY_TIMEOUT_MS : SILENCE_MS)
    const fact = `${from} to ${address} at ${port!.protocol} ${port!.number}: ${reached.join(", ") || "no member"}`
    if (holds && reached.length === 0) await findings.lost(fact, () => findCause(address))
    else if (holds && reached.every((each) => isPaused(context, each))) findings.fail(`${fact}: paused`)
    else findings.expect(reached.length > 0 === holds, fact, fact)
  }
}
