/** Warns of workloads' traffic that takes a public path unencrypted, and says what ends that. */
import { VXLAN_PORT } from "../../base/limits.ts"
import { listOf } from "../../base/name-list.ts"
import { hasService, restartWith } from "../../linux/installed-service.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import type { ClearTextCause } from "../../model/diagnostics/probe.ts"
import { isPublicAddress } from "../../model/nodes/node-addresses.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import type { Problem } from "../../model/nodes/node.ts"
import { STANDBY_PORT, TUNNEL_DEVICE, TUNNEL_PORT } from "../../model/tunnel/addresses.ts"
import {
  failureAmongIpv6,
  isTunnelled,
  keepsDetour,
  onlyPrefersTunnel,
  prefersTunnel,
} from "../../model/tunnel/paths.ts"
import { securingHint } from "../../model/networks/securing.ts"
import { hasDirectTunnel, isPlain, type PairFacts, worksInTunnel } from "./path-status.ts"

type Pair = Pick<PairFacts, "self" | "peer">

/** A server compares each node of a network with this many public nodes, since all pairs would cost too much. */
const COMPARED_NODES_MAX = 8

/** Returns one warning for each cause. `choice` is this node's `--prefer-tunnel`, or undefined without the option. */
export function clearTextProblems(pairs: readonly PairFacts[], choice: boolean | undefined): Problem[] {
  if (choice === false) return []
  const exposed = pairs.filter(isExposed).map((facts) => ({ name: facts.peer.name, ...causeOf(facts, choice) }))
  return [...Map.groupBy(exposed, ({ why }) => why)].map(([why, group]) => ({
    code: "path_unencrypted",
    message: `traffic to ${listOf(group.map(({ name }) => name).sort())} takes a public path and is not encrypted: ${why}`,
    hint: group[0]!.hint,
    level: "warning",
  }))
}

/**
 * Returns a server's warning of clear text between two other nodes, because operators read the status of a server. Only
 * the ends know the cause, and the warning names one pair.
 */
export function othersClearTextProblems(clusterState: ClusterState, nodeId: string): Problem[] {
  const server = clusterState.nodes.get(nodeId)
  if (server?.role !== "server" || server.preferTunnel === false) return []
  for (const network of clusterState.networks.values()) {
    const pair = network.secure ? undefined : exposedPair(clusterState, network)
    if (!pair) continue
    const message = `traffic between ${pair.self.name} and ${pair.peer.name} takes a public path and is not encrypted`
    const hint = `\`ovl status\` on ${pair.self.name} names the cause, and the step that fixes it`
    return [{ code: "path_unencrypted", message, hint, level: "warning" }]
  }
  return []
}

/** Returns two nodes of the network between which clear text passes. `self` is live, and warns of that itself. */
function exposedPair(clusterState: ClusterState, network: NetworkRecord): Pair | undefined {
  const members = (ids: Iterable<string>) => [...ids].flatMap((id) => clusterState.nodes.get(id) ?? [])
  const ids = new Set(clusterState.nodesOf(network.id))
  const nodes = members(ids)
  const compared = nodes.filter(({ address }) => isPublicAddress(address)).slice(0, COMPARED_NODES_MAX)
  const warns = ({ self, peer }: Pair) =>
    self.preferTunnel !== false &&
    clusterState.alive.has(self.id) &&
    !isTunnelled(clusterState, network, self, peer) &&
    isWorthWarning({ self, peer })
  for (const node of nodes)
    for (const other of [...compared, ...members(Object.keys(node.paths ?? {}).filter((id) => ids.has(id)))]) {
      const pair =
        other !== node &&
        [
          { self: node, peer: other },
          { self: other, peer: node },
        ].find(warns)
      if (pair) return pair
    }
  return undefined
}

/**
 * Returns why the pair's first network without `--secure` would send clear text on a public path, given that plain VXLAN
 * passes. Returns null if it would not, or if the pair shares such a network already. Never rejects.
 */
export async function foreseeClearText(
  factsNow: () => PairFacts,
  choice: boolean | undefined,
  reachesDirectly: () => Promise<boolean>,
): Promise<ClearTextCause | null> {
  const before = factsNow()
  if (choice === false || before.shared.hasPlain || !isWorthWarning(before)) return null
  const isOpen = prefersTunnel(before.clusterState, before.self, before.peer) && (await reachesDirectly())
  // A tunnel may have started during the probe.
  const facts = factsNow()
  const { clusterState, self, peer } = facts
  const leavesTunnel = !isOpen && onlyPrefersTunnel(clusterState, self, peer) && !keepsDetour(clusterState, self)
  return isPlain(facts) || leavesTunnel ? causeOf(facts, choice) : null
}

function isExposed(facts: PairFacts): boolean {
  return facts.shared.hasPlain && isPlain(facts) && isWorthWarning(facts)
}

/**
 * Whether one end has a public address, and the operator has not accepted clear text for the peer. One option thus ends
 * the warning at both ends, unless this node prefers the tunnel.
 */
function isWorthWarning({ self, peer }: Pair): boolean {
  if (peer.preferTunnel === false && !self.preferTunnel) return false
  return [self, peer].some(({ address }) => isPublicAddress(address))
}

function causeOf(facts: PairFacts, choice: boolean | undefined): ClearTextCause {
  const { clusterState, self, peer } = facts
  if (!choice && !prefersTunnel(clusterState, self, peer))
    return {
      why: "neither end prefers the tunnel",
      hint: hasService()
        ? `on ${self.name}, ${restartWith("prefer-tunnel", "true")}; the value false, like --no-prefer-tunnel, accepts clear text${securingHint(facts)}`
        : `restart the daemon of ${self.name} with --prefer-tunnel, or accept clear text with --no-prefer-tunnel${securingHint(facts)}`,
    }
  const failing = failureAmongIpv6(clusterState, self)
  const lacking = [self, peer, ...failing].find(({ tunnel }) => !tunnel)
  if (lacking)
    return {
      why: `${lacking.name} has no WireGuard tunnel`,
      hint: `install the package wireguard-go on ${lacking.name}; if it has WireGuard, \`ovl status\` there names the cause`,
    }
  const down = (failing.length > 0 ? failing : [peer]).find(({ id }) => !clusterState.alive.has(id))
  if (down)
    return {
      why: `the tunnel to ${down.name} has failed, and is not checked while that node does not respond`,
      hint: `start the daemon of ${down.name}, or remove that node`,
    }
  if (facts.isBlockedInTunnel)
    return {
      why: "VXLAN is blocked inside the tunnel",
      hint: `allow UDP port ${VXLAN_PORT} on ${TUNNEL_DEVICE} in the firewalls of both ends`,
    }
  if (worksInTunnel(facts) && hasDirectTunnel(facts))
    return failing.every(({ id }) => id === self.id || id === peer.id)
      ? {
          why: "the tunnel has failed, and is checked again",
          hint: `if this lasts, see \`ovl status\` on ${peer.name}`,
        }
      : {
          why: `the tunnel fails between ${failing[0]!.name} and ${failing[1]!.name}, and nodes with IPv6 addresses leave it together`,
          hint: `\`ovl status\` on ${failing[0]!.name} names the cause`,
        }
  return {
    why: "WireGuard does not pass between the nodes",
    hint: `allow UDP ports ${TUNNEL_PORT} and ${STANDBY_PORT} between the nodes, in both directions, also in a provider's firewall`,
  }
}
