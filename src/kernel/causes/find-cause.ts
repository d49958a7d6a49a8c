/** Searches for what keeps a packet from getting through this host. The search changes nothing that outlasts it. */
import { splitUnquoted } from "../../base/shell-word.ts"
import { otherThanOwn } from "../../linux/namespaces.ts"
import { type Family, familyOf } from "../../model/addresses/ip.ts"
import { conntrackFull } from "../../model/diagnostics/drop-causes.ts"
import type { FoundCause, SoughtPacket } from "../../model/diagnostics/sought-packet.ts"
import { HOST_NAMESPACE, type NamespacePath } from "../../model/kernel/dataplane.ts"
import { commandIn } from "../../model/kernel/namespace-command.ts"
import { joinedHints } from "../../model/nodes/problem-causes.ts"
import { isTunnelDevice } from "../../model/tunnel/addresses.ts"
import { addr, link, NetlinkSocket, neigh, route } from "../../netlink/index.ts"
import type { RuleVerdict } from "../../netlink/nft-trace.ts"
import { listDrops, type QdiscDrops } from "../../netlink/qdisc.ts"
import { listAll as listRules } from "../../netlink/rule.ts"
import type { Diagnostics } from "../probes.ts"
import {
  misconfiguredDevice,
  droppingQdisc,
  foreignLink,
  harmfulSysctl,
  ipv6Disabled,
  linkDown,
  missingSource,
  silentNeighbour,
} from "./device-causes.ts"
import { ipsecCause, ipsecDrops } from "./ipsec-causes.ts"
import { type NetworkStack, type Passage, passageOf } from "./passage.ts"
import {
  divertedRoute,
  forwardingOff,
  overridingRoute,
  refusedRoute,
  reversePathFilter,
  shadowingRoute,
} from "./routing-causes.ts"
import { journeysOf, Rulesets, tracedCause, tracedFrameCause } from "./rule-causes.ts"
import { startTrace } from "./search-trace.ts"

/** The time between the two samples of a counter of drops in a search without a probe. */
const SAMPLE_MS = 1_000

type Host = Pick<Diagnostics, "sysctl" | "trackedConnections" | "gateways">

/** The packets in one namespace, and what was observed there while the probe was sent. */
interface Scene {
  netns: NamespacePath
  passages: Passage[]
  verdicts: RuleVerdict[]
  /** The counters of the qdiscs when the search began. */
  qdiscsBefore: QdiscDrops[]
  rulesets: Rulesets
}

export async function findCause(
  host: Host,
  packets: readonly SoughtPacket[],
  send?: () => Promise<unknown>,
): Promise<FoundCause | null> {
  const byNamespace = Map.groupBy(packets, ({ netns }) => netns ?? HOST_NAMESPACE)
  const scenes = Array.from(byNamespace, ([netns, inside]): Scene => {
    const byFamily = Map.groupBy(inside, ({ to }) => familyOf(to))
    const passages = [...byFamily].flatMap(([family, ofFamily]) => {
      const stack = readStack(host, netns, family)
      return ofFamily.map((packet) => passageOf(stack, packet))
    })
    return { netns, passages, verdicts: [], qdiscsBefore: readQdiscs(netns), rulesets: new Rulesets(netns) }
  })
  const ipsecBefore = ipsecDrops()
  const sampledAt = performance.now()
  const endOfSample = () => Bun.sleep(Math.max(0, sampledAt + SAMPLE_MS - performance.now()))
  // These causes need no probe. A foreign NAT could explain the others, so they wait for the trace.
  const evident = await firstCause(
    scenes,
    ifRouted((passage) => foreignLink(passage) ?? linkDown(passage) ?? ipv6Disabled(passage) ?? missingSource(passage)),
  )
  if (evident) return evident
  if (send) await observe(scenes, send)
  const journeys = ({ packet }: Passage, { verdicts }: Scene) => journeysOf(verdicts, packet)
  const steps: Step[] = [
    // An untracked packet misses its NAT and takes another way, so a rule that drops it there is not the cause.
    ifRouted((passage, { rulesets }) => rulesets.untracked(passage)),
    (passage, scene) =>
      passage.packet.bridgedTo
        ? tracedFrameCause(passage, scene.verdicts)
        : scene.rulesets.behind(tracedCause(passage, journeys(passage, scene)), passage),
    ifRouted((passage) => refusedRoute(passage) ?? forwardingOff(passage) ?? reversePathFilter(passage)),
    ifRouted((passage, { rulesets }) => rulesets.mutedNeighbour(passage)),
    async (passage, scene) => {
      if (passage.packet.protocol === "arp") return null
      const { rulesets } = scene
      const wasTraced = journeys(passage, scene).length > 0
      const stop = await rulesets.behind(await rulesets.causeOf(passage, wasTraced), passage)
      return stop ?? (wasTraced || passage.packet.bridgedTo ? null : rulesets.strangeSource(passage))
    },
    // Another device is no guess if the caller knows the right one. The tunnel has two devices while a key changes.
    ifRouted((passage) => {
      const { leavesBy } = passage.packet
      return leavesBy === undefined || isTunnelDevice(leavesBy) ? null : divertedRoute(passage)
    }),
  ]
  const guesses: Step[] = [
    async (passage, { netns, qdiscsBefore }) => {
      // Without a probe, only other traffic can show that a qdisc still drops. One that never has is not waited for.
      if (!send && droppingQdisc(passage, qdiscsBefore, [])) await endOfSample()
      return droppingQdisc(passage, readQdiscs(netns), qdiscsBefore)
    },
    () => {
      const full = conntrackFull(host.trackedConnections())
      return full && { ...full, hint: "sysctl net.netfilter.nf_conntrack_count net.netfilter.nf_conntrack_max" }
    },
    ifRouted(harmfulSysctl),
    ifRouted((passage) => divertedRoute(passage) ?? shadowingRoute(passage)),
    ifRouted((passage) => overridingRoute(passage) ?? misconfiguredDevice(passage) ?? silentNeighbour(passage)),
    async (_, { netns, passages }) => {
      if (netns !== HOST_NAMESPACE) return null
      if (!send && ipsecBefore > 0) await endOfSample()
      return ipsecDrops() > ipsecBefore ? ipsecCause(passages) : null
    },
  ]
  for (const step of [...steps, ...guesses]) {
    const cause = await firstCause(scenes, step)
    if (cause) return guesses.includes(step) ? { ...cause, isGuess: true } : cause
  }
  return null
}

type Step = (passage: Passage, scene: Scene) => FoundCause | null | Promise<FoundCause | null>

/** Returns a step that skips bridged frames. */
function ifRouted(step: Step): Step {
  return (passage, scene) => (passage.packet.bridgedTo ? null : step(passage, scene))
}

async function firstCause(scenes: readonly Scene[], step: Step): Promise<FoundCause | null> {
  for (const scene of scenes)
    for (const passage of scene.passages) {
      const cause = passage.packet.isAlsoNeeded ? null : await step(passage, scene)
      if (!cause) continue
      const commands = splitUnquoted(joinedHints([cause, ...(await alsoDropped(scene, cause))]), "; ").map((each) =>
        each.startsWith("ovl ") ? each : commandIn(scene.netns, each),
      )
      const rule = cause.rule && scene.netns !== HOST_NAMESPACE ? { rule: `${cause.rule} in ${scene.netns}` } : {}
      const removal = cause.removal && { removal: commandIn(scene.netns, cause.removal) }
      return { ...cause, ...rule, ...removal, hint: commands.join("; ") }
    }
  return null
}

/** Returns the causes of the other needed packets that the same chain drops, so that one hint admits them all. */
async function alsoDropped({ passages, rulesets }: Scene, { rule, removal }: FoundCause): Promise<FoundCause[]> {
  const causes: FoundCause[] = []
  for (const passage of rule && !removal ? passages.filter(({ packet }) => packet.isAlsoNeeded) : []) {
    const cause = await rulesets.causeOf(passage, false)
    if (cause && cause.rule === rule) causes.push(cause)
  }
  return causes
}

/** Sends the probe, and records in each scene the verdicts of nf_tables. */
async function observe(scenes: readonly Scene[], send: () => Promise<unknown>): Promise<void> {
  using open = new DisposableStack()
  const traces = scenes.map((scene) => {
    const probed = scene.passages.filter(({ packet }) => !packet.isAlsoNeeded)
    return { scene, trace: open.adopt(startTrace(scene.netns, probed), (trace) => trace?.close()) }
  })
  await send()
  for (const { scene, trace } of traces) scene.verdicts = trace?.read() ?? []
}

function readStack(host: Host, netns: NamespacePath, family: Family): NetworkStack {
  using socket = NetlinkSocket.open({ namespace: otherThanOwn(netns) })
  return {
    links: link.list(socket),
    addresses: addr.list(socket, { family }),
    neighbours: neigh.list(socket),
    rules: listRules(socket, family),
    routes: route.list(socket, { table: "all", family }),
    formerGateway: netns === HOST_NAMESPACE ? host.gateways.get(family) : undefined,
    sysctl: (key) => host.sysctl(netns, key),
  }
}

function readQdiscs(netns: NamespacePath): QdiscDrops[] {
  using socket = NetlinkSocket.open({ namespace: otherThanOwn(netns) })
  return listDrops(socket)
}
