/** Finds the rules that drop traffic which this node needs. */
import type { Identity } from "../../agent/host/identity.ts"
import { tryOr } from "../../base/errors.ts"
import { bareIp, type Family, familyOf, subnetOfInterface } from "../../model/addresses/ip.ts"
import { USER_CHAIN } from "../../model/kernel/firewall.ts"
import type { ProbeView } from "../../model/diagnostics/probe.ts"
import type { EndpointView } from "../../model/endpoints/endpoint.ts"
import type { HostFacts } from "../../model/kernel/observed.ts"
import type { NodeView, StatusView } from "../../model/nodes/node.ts"
import { isPublicAddress } from "../../model/nodes/node-addresses.ts"
import { parseAddress } from "../../transport/address.ts"
import type { HostFirewall, Obstacle } from "./host-firewall.ts"
import { ANY_HOST, type Need, needsOf, type NodeFacts } from "./needs.ts"
import { remedyFor } from "./remedies.ts"

/** A rule or policy that drops needed traffic. */
export interface Blockage {
  need: Need
  obstacle: Obstacle
  /** The names of the nodes whose packets it drops. */
  nodes: string[]
  remedy: string
}

/** What the doctor knows of the host. `answers` is null without a daemon, and `address` is then the one it would take. */
export interface KnownHost {
  facts: HostFacts
  identity: Identity | null
  address: string | null
  bind: string
  answers: { status: StatusView; nodes: NodeView[]; endpoints: EndpointView[]; paths: ProbeView[] | Error } | null
}

export async function findBlockages(
  host: KnownHost,
  read: (family: Family) => Promise<HostFirewall>,
): Promise<Blockage[]> {
  const facts = nodeFacts(host)
  const [ofNode, ofIpv4] = await Promise.all([read(familyOf(facts.address)), read(4)])
  return needsOf(facts).flatMap((need) => {
    const isIpv4 = need.packets.every(({ packet }) => familyOf(packet.to) === 4)
    return blockagesOf(need, isIpv4 ? ofIpv4 : ofNode)
  })
}

function blockagesOf(need: Need, firewall: HostFirewall): Blockage[] {
  const drops = need.packets.flatMap((packet) => firewall.obstaclesTo(packet).map((obstacle) => ({ packet, obstacle })))
  // The administrator restricts workloads in OVL-USER on purpose.
  const unwanted = drops.filter(({ obstacle }) => obstacle.chain.name !== USER_CHAIN)
  return [...Map.groupBy(unwanted, ({ obstacle }) => obstacle.name).values()].map((group) => {
    const obstacles = group.map(({ obstacle }) => obstacle)
    const packets = group.map(({ packet }) => packet)
    // Packets may reach one rule by several jumps, and the remedy must precede the first of them.
    const byPosition = (a: Obstacle, b: Obstacle) => (a.entry.handle ?? Infinity) - (b.entry.handle ?? Infinity)
    const obstacle = obstacles.toSorted(byPosition)[0]!
    const nodes = [...new Set(packets.flatMap(({ peer }) => peer?.name ?? []))]
    return { need, obstacle, nodes, remedy: remedyFor(obstacle, need.opening(packets)) }
  })
}

/**
 * Returns the commands that let a kind of traffic pass firewalld, or null if firewalld does not drop it. The check
 * `firewall` reports a search that has failed.
 */
export async function firewalldRemedy(search: Promise<Blockage[]>, kind: Need["kind"]): Promise<string | null> {
  const blockages = await search.catch(() => [])
  const found = blockages.filter(({ need, obstacle }) => need.kind === kind && obstacle.manager === "firewalld")
  return found.length > 0 ? found.map(({ remedy }) => remedy).join("\n") : null
}

function nodeFacts({ facts, identity, address: chosen, bind, answers }: KnownHost): NodeFacts {
  const { addresses, routes } = facts
  const self = answers?.status.node
  const address = self?.address ?? chosen ?? ANY_HOST[4]
  const own = addresses.find((each) => bareIp(each.address) === address && each.device !== "lo")
  const peers = (answers?.nodes ?? []).filter(({ id, state }) => id !== self?.id && state !== "left")
  const servers = (identity?.servers ?? []).flatMap((server) => tryOr(null, () => parseAddress(server)) ?? [])
  const role = self?.role ?? identity?.role
  const listener = servers.find(({ host }) => host === address) ?? parseAddress(bind)
  const tunnel = answers?.status.tunnel
  const probes = Array.isArray(answers?.paths) ? answers.paths : []
  const workload = answers?.endpoints.find(({ node, egress }) => node === self?.name && egress)?.egress
  return {
    address,
    device: own?.device ?? null,
    subnet: own ? subnetOfInterface(own.address) : null,
    peers: troubledFirst(peers, probes),
    tunnelOnly: new Set(probes.flatMap(({ node, tunnel }) => (tunnel ? node : []))),
    clusterPort: role === "client" ? null : listener.port,
    serversPort: servers.find(({ host }) => host !== address)?.port,
    isBehindNat: self?.nat === true,
    tunnel: tunnel ? "running" : peers.length === 0 && isPublicAddress(address) ? "expected" : null,
    isRelay: role === "server" && (tunnel?.peers.length ?? 0) >= 2,
    workload: workload ? bareIp(workload.ip) : null,
    uplink: routes.find(({ dst }) => dst === "default")?.device ?? null,
  }
}

/** Puts the nodes that have failed or lose probes first, because a large cluster is not followed to its last node. */
function troubledFirst(peers: readonly NodeView[], paths: readonly ProbeView[]): NodeView[] {
  const lost = paths.filter(({ there, back }) => !there.small || !back.small)
  const names = new Set(lost.flatMap(({ node, acrossNat }) => (acrossNat ? [] : node)))
  const isTroubled = ({ name, state }: NodeView) => state === "failed" || names.has(name)
  return peers.toSorted((a, b) => Number(isTroubled(b)) - Number(isTroubled(a)))
}
