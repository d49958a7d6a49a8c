/** The path to a node of a shared network, why a better one is not in use, and the problems of plain VXLAN. Pure. */
import { VXLAN_PORT } from "../../base/limits.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import type { Catalog } from "../../model/catalog.ts"
import type { ProbeFault } from "../../model/diagnostics/probe.ts"
import type { NodeRecord, PathView, Problem } from "../../model/node.ts"
import { faultsBetween, isForwardedTo, isTunnelled, mayBePlain } from "../../model/paths.ts"
import { formatEndpoint } from "../../model/tunnel/wireguard.ts"
import type { TunnelPair } from "../tunnel/peer-status.ts"
import type { SharedNetworks } from "./path-monitor.ts"

export interface PairFacts {
  catalog: Catalog
  self: NodeRecord
  peer: NodeRecord
  shared: SharedNetworks
  /** Of plain VXLAN; null until a probe has had a result. */
  faults: readonly ProbeFault[] | null
  /** Null unless both have a tunnel that they use. */
  tunnel: TunnelPair | null
  /** The tunnel works, but the VXLAN of unencrypted networks does not pass in it. */
  isBlockedInTunnel: boolean
}

export const isPlain = ({ catalog, self, peer }: PairFacts) => !isTunnelled(catalog, { secure: false }, self, peer)
export const worksInTunnel = ({ tunnel }: PairFacts) =>
  tunnel !== null && !["connecting", "none"].includes(tunnel.view.kind)
export const usesTunnel = (facts: PairFacts) => !isPlain(facts) && worksInTunnel(facts)

/** Where secure and plain networks of the pair take different paths, it is the worse one. */
export function pathView(facts: PairFacts): PathView {
  const { self, peer, shared, faults, tunnel } = facts
  const none = { node: peer.name, kind: "none", via: null, endpoint: null } as const
  if (shared.hasPlain && facts.isBlockedInTunnel && usesTunnel(facts))
    return { ...none, why: tunnelFault(facts).message }
  const usesPlain = shared.hasPlain && isPlain(facts)
  const blocked = faults?.filter(({ code }) => code === "path_blocked") ?? []
  if (usesPlain && blocked.length > 0) return { ...none, why: faultsText(blocked) }
  if (usesPlain && (!shared.hasSecure || tunnel?.view.kind === "wireguard")) {
    if (faults === null && (isForwardedTo(self) || isForwardedTo(peer)))
      return { ...none, kind: "connecting", why: null }
    return { ...none, kind: "vxlan", endpoint: formatEndpoint(peer.address, VXLAN_PORT), why: null }
  }
  if (!tunnel) return { ...none, why: `${(self.tunnel ? peer : self).name} has no WireGuard tunnel` }
  return { ...tunnel.view, why: tunnel.view.why ?? (shared.hasPlain ? whyNotPlain(facts) : null) }
}

function whyNotPlain(facts: PairFacts): string | null {
  const { catalog, self, peer, faults } = facts
  const limited = [self, peer].filter(({ tenants }) => tenants).map(({ name }) => name)
  if (limited.length > 0) return `${limited.join(" and ")} ${limited.length > 1 ? "are" : "is"} limited`
  const behindNat = [self, peer].filter(({ nat }) => nat).map(({ name }) => name)
  if (behindNat.length > 0) return `${behindNat.join(" and ")} ${behindNat.length > 1 ? "are" : "is"} behind NAT`
  const displaced = [self, peer].find((node) => node.displaced)
  if (displaced) return `another node has ${displaced.name}'s address ${displaced.address} too`
  if (!mayBePlain(catalog, self, peer)) return "the nodes of the cluster have addresses of both families"
  if (isAcrossNat(facts)) return "the nodes do not reach each other at their own addresses"
  if (faults?.length) return faultsText(faults)
  if (faultsBetween(catalog, self, peer).length > 0) return `UDP port ${VXLAN_PORT} did not pass, and is checked again`
  return familyOf(self.address) === 6 && !isPlain(facts)
    ? "unencrypted VXLAN fails between other nodes with IPv6 addresses"
    : null
}

function faultsText(faults: readonly ProbeFault[]): string {
  return faults.map(({ message }) => message).join("; ")
}

/** No open port would let plain VXLAN pass then. */
export function isAcrossNat({ self, peer, tunnel }: PairFacts): boolean {
  return self.displaced || peer.displaced || (tunnel?.isTranslated ?? (isForwardedTo(self) || isForwardedTo(peer)))
}

/** A fault that ovl works around is a warning, and says how. */
export function pathProblems(facts: PairFacts): Problem[] {
  const isCarried = usesTunnel(facts)
  if (isCarried && facts.isBlockedInTunnel) return [tunnelFault(facts)]
  if (isCarried && isAcrossNat(facts)) return []
  return (facts.faults ?? []).map(({ code, message, hint }): Problem => {
    if (isCarried) return { code, message: `${message}; frames use WireGuard instead`, hint, level: "warning" }
    if (code === "path_mtu") return { code, message: message + narrowRemedy(facts), hint, level: "warning" }
    return { code, message, hint: hint + missingWireguard(facts), level: "error" }
  })
}

function tunnelFault({ self, peer }: PairFacts): Problem {
  return {
    code: "path_blocked",
    level: "error",
    message: `VXLAN between ${self.name} and ${peer.name} (UDP port ${VXLAN_PORT}) is blocked inside their WireGuard tunnel`,
    hint: "a firewall rule on one of the two drops it on ovl-wg too; `ovl doctor` on both names the rule",
  }
}

/** Infinite unless an end lists the plain path as narrow. */
export function listedMtu({ catalog, self, peer }: PairFacts): number {
  return Math.min(...faultsBetween(catalog, self, peer).map((fault) => fault.mtu ?? Number.POSITIVE_INFINITY))
}

function narrowRemedy(facts: PairFacts): string {
  const [mtu, { shared }] = [listedMtu(facts), facts]
  if (!Number.isFinite(mtu)) return ""
  return mtu < (shared.plain?.lowestMtu ?? 0)
    ? "; a network with --mtu or IPv6 keeps a larger MTU, and without WireGuard its TCP can hang"
    : "; their networks have that MTU now"
}

function missingWireguard({ catalog, self, peer }: PairFacts): string {
  const isListed = faultsBetween(catalog, self, peer).some(({ tunnel }) => tunnel === "used")
  const lacking = [self, peer].find(({ tunnel }) => !tunnel)
  return isListed && lacking ? `; with WireGuard on ${lacking.name}, ovl would use that instead` : ""
}
