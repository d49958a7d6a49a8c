/**
 * Runs the daemon's probe of egress once in each address family: a TCP SYN from a workload's egress interface to
 * another node, or else to the default gateway.
 */
import { EgressProbe, type EgressInterface } from "../../agent/forwarding/egress-probe.ts"
import type { ProbeTarget } from "../../agent/forwarding/probe-peers.ts"
import { ProbeIds } from "../../agent/forwarding/probe-tools.ts"
import { hintFor, withCause } from "../../agent/observations/cause-search.ts"
import { PEER_PORT } from "../../base/limits.ts"
import { systemClock, systemRandom } from "../../linux/runtime/system-clock.ts"
import { bareIp, type Family, familyOf } from "../../model/addresses/ip.ts"
import type { EndpointView } from "../../model/endpoints/endpoint.ts"
import { EGRESS_BRIDGE_NAME } from "../../model/kernel/dataplane.ts"
import { USER_CHAIN } from "../../model/kernel/firewall.ts"
import type { HostFacts } from "../../model/kernel/observed.ts"
import type { NodeView } from "../../model/nodes/node.ts"
import { localName } from "../../model/workloads/workload-name.ts"
import { type Finding, failed, NEEDS_ROOT, ok, skipped, warning, daemonCheck } from "../check.ts"
import type { DoctorContext } from "../context.ts"
import { firewalldRemedy } from "../firewall/blockages.ts"

const UNKNOWN_CAUSE_HINT = "see `nft list ruleset`, `iptables -t mangle -S`, `ip rule` and `tc qdisc`"

export const egress = daemonCheck("egress", async (answers, context) => {
  if (!context.options.isRoot) return [NEEDS_ROOT]
  const self = answers.status.node
  const own = answers.endpoints.filter(({ node, state }) => node === self.name && state === "up")
  const findings: Finding[] = []
  const filtered = new Set(context.kernel.edge.installedAddresses())
  const isFiltered = ({ egress }: EndpointView) => egress !== null && filtered.has(bareIp(egress.ip))
  own.sort((a, b) => Number(isFiltered(a)) - Number(isFiltered(b)))
  for (const family of [4, 6] as const) {
    const [source] = own.values().flatMap((endpoint) => sourcesOf(context, endpoint, family))
    const others = answers.nodes.filter(({ id }) => id !== self.id)
    if (!source) continue
    // The filter of closed egress passes only the probe that stays in the host.
    const target = filtered.has(source.address) ? undefined : destination(others, context.facts, family)
    findings.push(await tryEgress(context, source, target))
  }
  return findings.length > 0 ? findings : [skipped("not checked: no workload of this node has egress")]
})

type Source = EgressInterface & { name: string }

/** Returns the endpoint's egress interface, if it has one that is up and has an address in the family. */
function sourcesOf({ kernel }: DoctorContext, endpoint: EndpointView, family: Family): Source[] {
  const { netns, egress } = endpoint
  const address = family === 4 ? egress?.ip : egress?.ip6
  if (!netns || !egress || !address) return []
  const observed = kernel.observeInterface(netns, egress.ifname)
  const bridgeMac = kernel.observeEgress("without-ports")?.bridge.mac
  if (!observed?.up || !bridgeMac) return []
  const { ifname } = egress
  return [
    {
      name: localName(endpoint),
      netns,
      ifname,
      mac: observed.mac,
      address: bareIp(address),
      bridge: EGRESS_BRIDGE_NAME,
      bridgeMac,
    },
  ]
}

/** Returns the probe's target: a live node that is not behind NAT, else the default gateway. Exported for tests. */
export function destination(
  others: readonly Pick<NodeView, "name" | "address" | "state" | "role" | "nat">[],
  { routes }: Pick<HostFacts, "routes">,
  family: Family,
): ProbeTarget | undefined {
  const nodes = others
    .filter(({ state, nat }) => state === "alive" && !nat)
    .toSorted((a, b) => Number(a.role !== "server") - Number(b.role !== "server"))
    .map(({ name, address }) => ({ name: `node ${name}`, address, port: PEER_PORT }))
  const gateways = routes.flatMap(({ dst, via }) =>
    dst === "default" && via !== null ? { name: "the gateway", address: via, port: PEER_PORT } : [],
  )
  return [...nodes, ...gateways].find(({ address }) => familyOf(address) === family)
}

async function tryEgress(context: DoctorContext, source: Source, target: ProbeTarget | undefined): Promise<Finding> {
  const { kernel } = context
  const family = familyOf(source.address)
  const probe = new EgressProbe({ kernel, clock: systemClock, probeIds: new ProbeIds(systemRandom) }, family)
  const verdict = await probe.run(source, target)
  const packet = `a packet from ${source.name} to ${target?.address ?? `the outside by IPv${family}`}`
  if (verdict.state === "working") return ok(`${packet} is answered`)
  if (verdict.state !== "failing") return skipped(`${packet} shows no fault: ${verdict.detail}`)
  const cause = await kernel.diagnostics.findCause(verdict.packets, () => probe.run(source, target))
  const detail = withCause(`${packet} shows a fault: ${verdict.detail}`, cause)
  const hint = hintFor(cause, UNKNOWN_CAUSE_HINT)
  const remedy = await firewalldRemedy(context.blockages(), "egress")
  if (remedy !== null) return failed(detail, remedy)
  if (verdict.place === "beyond") return warning(detail, hint)
  if (verdict.place !== "link" && (await kernel.forwarding.hasUserRules(family)))
    return warning(detail, `check your rules in ${USER_CHAIN}; ${hint}`)
  return failed(detail, hint)
}
