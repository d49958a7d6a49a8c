/**
 * Checks the `expect` lines of the lab file, one check each. Responders reply with their name, so that a reply from
 * another workload does not count.
 */
import { OvlError, tryOr } from "../../../base/errors.ts"
import { nullOnErrno } from "../../../linux/errno.ts"
import { NO_NAMESPACE } from "../../../linux/namespaces.ts"
import { bareIp, familyOf, parseIp } from "../../../model/addresses/ip.ts"
import type { PortMapping } from "../../../model/ports/port-mapping.ts"
import { hasHostPort } from "../../../model/ports/port-mapping.ts"
import { link, NetlinkSocket, route } from "../../../netlink/index.ts"
import {
  type AllExpectation,
  type Expectation,
  type HearExpectation,
  namesIn,
  type ReachExpectation,
} from "../../expectation.ts"
import { readInside } from "../../host/inside.ts"
import { PARALLEL_REQUESTS_MAX, REPLY_TIMEOUT_MS, SILENCE_MS } from "../../limits.ts"
import { runLimited } from "../../run-limited.ts"
import { faultText } from "../../faults/fault.ts"
import { qualifiedName } from "../../topology.ts"
import type { Cause } from "../causes.ts"
import type { Journey } from "../dead-ends.ts"
import { CaptureSet, newMarkers } from "../capture.ts"
import { type Findings, type LabCheck, runChecks } from "../check.ts"
import { familiesOf, isPaused, type VerifiedWorkload, type VerifyContext } from "../context.ts"
import { groupMac, udpFrame } from "../frames.ts"
import { ping } from "../ping.ts"
import { askByUdp, ECHO_PORT, openTestListeners, readGreeting, type TestListener } from "../test-listeners.ts"
import { askDespiteFaults, crashedRouters, faultsThatSilence } from "./faults.ts"
import { causeOfHostLoss } from "./host-losses.ts"
import { checkPathKind } from "./paths.ts"
import { checkServiceReach, memberListeners, membersIn } from "./services.ts"
import {
  listenersFor,
  workloadsOn,
  type Participant,
  participant,
  publishedPort,
  sharedFamilies,
  type Target,
  targetsOf,
} from "./targets.ts"
import { isDnsSelector } from "../../../model/services/selector.ts"
import { lookUpFrom } from "../outside-names.ts"

const UDP_HEADERS_BYTES = { 4: 28, 6: 48 } as const

/** The packet that a failed expectation has lost, and what a trace says about it. */
export interface Loss extends Cause {
  /** The packet's sender and target; null unless the target was a workload. */
  journey: Journey | null
}

/**
 * The context of one round of checks: the lab with its workloads' current addresses, and (`leftToOwner`) the test ports
 * that a workload's own program already uses.
 */
type Round = VerifyContext & {
  leftToOwner: readonly TestListener[]
  /** The map that collects the traced losses of this round; null in a round without traces. */
  losses: Map<Expectation, Loss> | null
}

export function hasRoutes({ topology }: VerifyContext): boolean {
  return topology.workloads.some(({ exec, routes }) => exec || routes)
}

/** The lab with the addresses and routes that its workloads have now. */
export function refreshed(lab: VerifyContext): VerifyContext {
  const current = (each: VerifiedWorkload) =>
    nullOnErrno(NO_NAMESPACE, () => ({ ...each, inside: readInside(each.netns) }))
  return { ...lab, workloads: lab.workloads.flatMap((each) => current(each) ?? []) }
}

/**
 * Checks the expectations once. It opens the listeners of all the file's expectations, because a router may forward a
 * port to the listener of another expectation.
 */
export async function checkOnce(
  context: VerifyContext,
  expectations: readonly Expectation[],
  losses: Round["losses"],
): Promise<LabCheck[]> {
  // An expectation about a workload that has exited fails in its own check.
  const wanted = context.topology.expect.flatMap((each) => tryOr([], () => listenersFor(context, each)))
  const serviceListeners = context.services.flatMap((each) => memberListeners(context, each))
  const distinct = new Map([...serviceListeners, ...wanted].map((each) => [JSON.stringify(each), each]))
  using listeners = await openTestListeners([...distinct.values()])
  const round = { ...context, leftToOwner: listeners.leftToOwner, losses }
  return await runChecks(
    expectations.map((each) => ({ name: each.text, run: (findings) => checkExpectation(round, each, findings) })),
  )
}

async function checkExpectation(context: Round, expectation: Expectation, findings: Findings): Promise<void> {
  if (expectation.kind === "all") return checkAllPairs(context, expectation, findings)
  const from = participant(context, expectation.from)
  if (expectation.kind === "hear") await checkHear(context, expectation, findings)
  else if (!expectation.service) await checkReach(context, expectation, findings)
  else {
    const findCause = (to: string) => traceLoss(context, expectation, from, { address: to, owners: [] })
    await checkServiceReach(context, from.netns, expectation, findings, findCause)
  }
  if (expectation.holds) return
  const receivers = receiversOf(context, expectation)
  const faults = faultsThatSilence(context, from, receivers)
  if (faults.length > 0) findings.unknown(`a fault may be the reason: ${faults.map(faultText).join("; ")}`)
  for (const router of crashedRouters(context, from, receivers))
    findings.unknown(`a router may be the reason: ${router} has exited`)
}

function receiversOf(context: Round, expectation: ReachExpectation | HearExpectation): Participant[] {
  if (expectation.kind === "hear") return [participant(context, expectation.to)]
  if (isDnsSelector(expectation.to)) return [participant(context, context.outside.name)]
  const service = context.services.find((each) => qualifiedName(each) === expectation.service)
  if (service) return membersIn(context, service).map(({ workload }) => participant(context, workload.name))
  return targetsOf(context, expectation).flatMap(({ owners }) => owners)
}

/**
 * Traces a lost packet and records the loss. Returns null in a round without traces, and for a packet from a host,
 * because a trace begins at a workload.
 */
async function traceLoss(
  { tracer, losses }: Round,
  expectation: Expectation,
  { workload: from }: Pick<Participant, "workload">,
  { address, owners }: { address: string; owners: Pick<Participant, "workload">[] },
  hasOtherAddress = false,
): Promise<Loss | null> {
  if (!losses || !from) return null
  const { port, bytes } = expectation.kind === "reach" ? expectation : { port: null, bytes: null }
  const [name] = namesIn([expectation])
  const cause = await tracer.causeOf({ from, to: name ?? address, port: port ?? undefined, bytes })
  const to = owners.length === 1 ? owners[0]!.workload : null
  const loss = { ...cause, journey: to && { from, to, address, hasOtherAddress } }
  losses.set(expectation, loss)
  return loss
}

async function checkReach(context: Round, expectation: ReachExpectation, findings: Findings): Promise<void> {
  const { to, holds } = expectation
  const targets = targetsOf(context, expectation)
  if (targets.length === 0) return findings.fail(`${to} has no address`)
  // In a lab without routes, "does not reach" may name an address that nothing has, to show that a network lacks it. In
  // a lab with routes, silence from such an address would prove nothing.
  if (!holds && hasRoutes(context) && targets[0]!.owners.length === 0)
    return findings.fail(`nothing in the lab has the address ${to}`)
  const paused = holds ? pausedProgram(context, expectation) : undefined
  if (paused) return findings.fail(`${paused} is paused: only its kernel answers for its program`)
  if (holds) await checkEachFamily(context, expectation, targets, findings)
  else {
    const { isReached, fact } = await attemptAny(context, expectation, targets)
    findings.expect(!isReached, fact, fact)
  }
  const hostOf = (name: string) => participant(context, name).workload!.host
  if (expectation.by) await checkPathKind(hostOf(expectation.from), hostOf(to), expectation.by, findings)
}

function isOwned({ leftToOwner }: Round, listener: TestListener): boolean {
  return leftToOwner.some((each) => Bun.deepEquals(each, listener))
}

/** Returns the name of a paused workload whose own program listens on the port that the expectation tests. */
function pausedProgram(context: Round, expectation: ReachExpectation): string | undefined {
  return listenersFor(context, expectation).find((each) => isOwned(context, each) && isPaused(context, each.name))?.name
}

/**
 * Checks each address family separately, so that one does not hide a failure of the other. The target must be reached
 * in every family of a shared network, or else in the first family that both ends have. A failure in the other family
 * is only unknown: routers need not carry it, and a program need not listen in it.
 */
async function checkEachFamily(
  context: Round,
  expectation: ReachExpectation,
  targets: readonly Target[],
  findings: Findings,
): Promise<void> {
  const { from, to } = expectation
  const sender = participant(context, from)
  const byFamily = Map.groupBy(targets, ({ address }) => familyOf(address))
  const shared = sharedFamilies(context, expectation)
  const required = shared.length > 0 && expectation.port === null ? shared : [byFamily.has(4) ? 4 : 6]
  for (const family of ([4, 6] as const).filter((each) => byFamily.has(each) || required.includes(each))) {
    const own = byFamily.get(family)
    if (!own) return findings.fail(`${from} or ${to} has no IPv${family} address`)
    const { isReached, fact } = await attemptAny(context, expectation, own)
    if (isReached) findings.pass(fact)
    else if (required.includes(family))
      await findings.lost(fact, async () =>
        sender.workload
          ? traceLoss(context, expectation, sender, own[0]!, own.length > 1)
          : causeOfHostLoss(context, expectation, own[0]!),
      )
    else
      findings.unknown(
        `${fact}, but ${shared.length > 0 ? `${to} may not listen in` : "the lab may not route"} IPv${family}`,
      )
  }
}

/**
 * Tries the expectation's target addresses and reports whether any is reached. For "reaches", the most likely address
 * is tried alone first.
 */
async function attemptAny(context: Round, expectation: ReachExpectation, targets: readonly Target[]) {
  const attemptAll = (some: readonly Target[]) => Promise.all(some.map((each) => attempt(context, expectation, each)))
  const attempts = await attemptAll(expectation.holds ? targets.slice(0, 1) : targets)
  if (!attempts[0]!.isReached) attempts.push(...(await attemptAll(targets.slice(attempts.length))))
  const reached = attempts.find(({ isReached }) => isReached)
  const fact = `${expectation.from} to ${(reached ? [reached] : attempts).map(({ text }) => text).join(", to ")}`
  return { isReached: reached !== undefined, fact }
}

async function attempt(
  context: Round,
  expectation: ReachExpectation,
  { address, owners, isShadowed, isAmbiguous }: Target,
): Promise<{ isReached: boolean; text: string }> {
  const { port, bytes, holds, to } = expectation
  const from = participant(context, expectation.from)
  if (isDnsSelector(to) && !(await isResolved(context, from.workload!, to, address)))
    return { isReached: false, text: `${to}: not resolved` }
  const names = owners.flatMap((owner) => answeringFor(context, owner, port))
  const answer = await answerOf(context, from, address, expectation)
  const text = `${address}: ${answer.text}`
  if (answer.name === null) {
    // Ping is the fallback, because a firewall often passes ping and drops unknown UDP ports.
    const isFiltered = hasRoutes(context) && context.workloads.some(({ hasFirewall }) => hasFirewall)
    if (!isFiltered || port !== null || bytes !== null || isAmbiguous) return { isReached: false, text }
    const ask = async (ms: number) => (await ping(from.netns, address, ms)) || null
    const isReached = (await askDespiteFaults(context, holds ? REPLY_TIMEOUT_MS : SILENCE_MS, ask)) !== null
    return { isReached, text: isReached ? `${address}: a reply to ping, none to UDP` : text }
  }
  // A reply that is not the name of a host or workload is the greeting of a real service.
  const named = [...context.workloads, ...context.hosts, ...context.plainHosts, context.outside]
  const isNamed = named.some(({ name }) => name === answer.name)
  const mayForwardPorts = !isAmbiguous && owners.some(({ workload }) => workload?.hasFirewall)
  const isAnyoneEnough = names.length === 0 || (!holds && parseIp(to) !== null)
  const isReached = isAnyoneEnough || mayForwardPorts || (isNamed ? names.includes(answer.name) : !isShadowed)
  return { isReached, text: isReached ? text : `${text}, not ${names.join(" or ")}` }
}

/** Looks the name up as a client does before it connects. Throws if the outcome says nothing about the rules. */
async function isResolved(context: Round, from: VerifiedWorkload, name: string, expected: string): Promise<boolean> {
  const answer = await askDespiteFaults(context, REPLY_TIMEOUT_MS, (ms) => lookUpFrom(from, name, ms))
  if (answer?.address === null || answer?.address === expected) return answer.address !== null
  const why = answer ? `another resolver answers ${answer.address}` : "its name server fails"
  throw new OvlError("probe_failed", `cannot look ${name} up in ${from.name}: ${why}`)
}

/** Returns the names that may answer: the address's owner, or the workloads behind a published port of a node. */
function answeringFor(context: Round, owner: Participant, port: ReachExpectation["port"]): string[] {
  const isCalled = (mapping: PortMapping) => port && hasHostPort(mapping, port.protocol, port.number)
  const service = owner.workload ? undefined : context.services.find(({ publish }) => publish.some(isCalled))
  if (service) return membersIn(context, service).map(({ workload }) => workload.name)
  return [(port && publishedPort(context, owner, port)?.workload.name) ?? owner.name]
}

/** Sends the expectation's request. In the result, `name` is null without a reply, and "" if the reply has no name. */
async function answerOf(
  context: Round,
  from: Participant,
  address: string,
  expectation: ReachExpectation,
): Promise<{ name: string | null; text: string }> {
  const { port, bytes, holds, text } = expectation
  const timeoutMs = holds ? REPLY_TIMEOUT_MS : SILENCE_MS
  if (port?.protocol === "tcp") {
    const name = await askDespiteFaults(context, timeoutMs, (ms) => readGreeting(from.netns, address, port.number, ms))
    const outcome = name === null ? "no connection" : name.split(/\r?\n/)[0]!.slice(0, MARKER_MAX_CHARS) || "connected"
    return { name, text: `${outcome} at tcp ${port.number}` }
  }
  const marker = newMarkers("expect")(text.replaceAll(" ", "_").slice(0, MARKER_MAX_CHARS))
  const question = bytes === null ? marker : padToPacketSize(marker, bytes, address)
  using captures = new CaptureSet()
  const isDelivered = port === null ? null : watchService(context, expectation, address, captures)
  const answer = await askDespiteFaults(context, timeoutMs, (ms) =>
    askByUdp(from.netns, address, question, ms, port?.number ?? ECHO_PORT),
  )
  // The path MTU is read after the request: the kernel fragments a packet that a router on the path has refused.
  const mtu = bytes === null ? null : pathMtu(from, address)
  if (mtu !== null && bytes! > mtu)
    return { name: null, text: `${bytes} bytes do not fit: the path carries ${mtu}; see the keys mtu and underlay.mtu` }
  const where = `${port === null ? "" : ` at udp ${port.number}`}${bytes === null ? "" : ` with ${bytes} bytes`}`
  if (answer === null && (await isDelivered?.(marker))) return { name: "", text: `delivered${where}` }
  return { name: answer?.name ?? null, text: `${answer === null ? "no reply" : answer.name || "a reply"}${where}` }
}

/**
 * A real UDP service may ignore the request, so its silence proves nothing. Returns a function that tells whether the
 * request was delivered, or null if a test listener has the port.
 */
function watchService(context: Round, expectation: ReachExpectation, address: string, captures: CaptureSet) {
  const service = listenersFor(context, { ...expectation, to: address }).find((each) => isOwned(context, each))
  const workload = context.workloads.find(({ name }) => name === service?.name)
  if (!workload) return null
  const links = workload.inside.links.filter(({ up, kind }) => up && kind === "veth")
  const opened = links.map(({ name }) => captures.open(workload.netns, name))
  return async (marker: string) => {
    await captures.waitUntil(() => true)
    const hasArrived = opened.some((capture) => capture.received(marker))
    if (!hasArrived || !workload.hasFirewall) return hasArrived
    const why = "its program does not reply to the test request, or its firewall drops that"
    throw new OvlError("probe_failed", `cannot check udp ${service!.port} of ${workload.name}: ${why}`)
  }
}

const MARKER_MAX_CHARS = 64

/** Exported for tests. Pads the marker so that the IP packet to this address has `bytes` bytes. */
export function padToPacketSize(marker: string, bytes: number, address: string): string {
  return marker.padEnd(bytes - UDP_HEADERS_BYTES[familyOf(address)], "x")
}

/** Returns the MTU of the route to the address, or null if there is no route. */
function pathMtu({ netns }: Participant, address: string): number | null {
  using socket = NetlinkSocket.open({ namespace: netns })
  const found = route.get(socket, address, null)
  return found && (found.mtu ?? link.list(socket).find(({ index }) => index === found.index)?.mtu ?? null)
}

/** Checks a `hears` expectation: sends a frame to the multicast group on the network that both workloads share. */
async function checkHear(
  context: VerifyContext,
  { from, to, group, holds }: HearExpectation,
  findings: Findings,
): Promise<void> {
  const receiver = participant(context, from).workload!
  const sender = participant(context, to).workload!
  const on = (workload: VerifiedWorkload, network: string) =>
    workload.endpoints.find((each) => each.network.id === network)?.endpoint
  const shared = sender.endpoints.find(({ network }) => on(receiver, network.id))
  const own = shared?.endpoint ?? sender.endpoint
  const destination = (shared && on(receiver, shared.network.id)) ?? receiver.endpoint
  using captures = new CaptureSet()
  const senderCapture = captures.open(sender.netns, own.ifname)
  const receiverCapture = captures.open(receiver.netns, destination.ifname)
  const marker = newMarkers("hear")(`${to}>${from}`)
  const source = own.ip && familyOf(own.ip) === 4 ? bareIp(own.ip) : "0.0.0.0"
  const addresses = { mac: groupMac(group), sourceMac: own.mac, source, destination: group }
  const received = await askDespiteFaults(context, holds ? REPLY_TIMEOUT_MS : SILENCE_MS, async (ms) => {
    senderCapture.send(udpFrame({ ...addresses, port: ECHO_PORT, text: marker }))
    await captures.waitUntil(() => receiverCapture.received(marker), ms)
    return receiverCapture.received(marker) || null
  })
  const arrived = received !== null
  const fact = `${to} to ${group}: ${arrived ? "received" : "not received"} by ${from}`
  findings.expect(arrived === holds, fact, fact)
}

async function checkAllPairs(context: Round, expectation: AllExpectation, findings: Findings): Promise<void> {
  const { network } = expectation
  for (const { name, networks } of context.topology.workloads)
    if (networks.includes(network) && !context.workloads.some((each) => each.name === name))
      findings.fail(`${name} has exited`)
  const attached = workloadsOn(context, network)
  const marker = newMarkers("all")
  const given = familiesOf(context.hosts[0]!.networks.find(({ name }) => name === network) ?? { subnets: [] })
  // On a network without a subnet, the workloads' own addresses determine the families.
  const families = given.length > 0 ? given : [...new Set(attached.flatMap(({ addresses }) => addresses.map(familyOf)))]
  if (families.length === 0) return findings.fail(`no workload has an address on ${network}`)
  const pairs = attached.flatMap((from) =>
    attached
      .filter((to) => to !== from)
      .flatMap((to) => families.map((family) => ({ from: from.workload, to, family }))),
  )
  await runLimited(pairs, PARALLEL_REQUESTS_MAX, async ({ from, to: { workload: to, addresses }, family }) => {
    const address = addresses.find((each) => familyOf(each) === family)
    if (!address) return findings.fail(`${from.name} to ${to.name}: it has no IPv${family} address on ${network}`)
    const ask = (ms: number) => askByUdp(from.netns, address, marker(`${from.name}>${to.name}`), ms)
    const answer = await askDespiteFaults(context, REPLY_TIMEOUT_MS, ask)
    const fact = `${from.name} to ${address}: ${answer?.name ?? "no reply"}`
    if (answer) return findings.expect(answer.name === to.name, fact, fact)
    const target = { address, owners: [{ workload: to }] }
    await findings.lost(fact, () => traceLoss(context, expectation, { workload: from }, target))
  })
}
