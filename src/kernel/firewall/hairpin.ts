/**
 * Lets Docker's containers use each other's published ports. Without its userland proxy, Docker translates such a
 * connection back to `docker_gwbridge`, and then drops it like a direct one between neighbours. Pure.
 */
import type { Family } from "../../model/addresses/ip.ts"
import { DOCKER_GATEWAY_BRIDGE } from "../../model/kernel/edge.ts"
import { ctState, ICMP, icmpType, iif, not, oif, originalDaddr } from "./matches.ts"
import { ACCEPT, type FirewallRule, rule } from "./rule.ts"
import { hook, type WantedTable } from "./rules.ts"

/**
 * Docker's chain of published ports in the table `filter`. It follows all of DOCKER-USER, also a rule that returns from
 * there, and precedes the drop between neighbours.
 */
export const DOCKER_CHAIN = "DOCKER"
const HAIRPIN_CHAIN = "OVL-HAIRPIN"

export function hairpinRules(family: Family): FirewallRule[] {
  const betweenNeighbours = [iif(DOCKER_GATEWAY_BRIDGE), oif(DOCKER_GATEWAY_BRIDGE)]
  const translated = [...betweenNeighbours, ctState("DNAT")]
  const comment = "published port of a neighbour"
  // Before version 28, Docker also translates a neighbour's packets to a port that is published on 127.0.0.1.
  if (family === 4) return [rule([...translated, not(originalDaddr("127.0.0.0/8"))], ACCEPT, comment)]
  // The server answers its client directly. Docker's drop spares ARP, but not neighbour discovery.
  const discovery = [ICMP[6].neighbourSolicit, ICMP[6].neighbourAdvert].map((type) =>
    rule([...betweenNeighbours, icmpType(6, type)], ACCEPT, `neighbour discovery ${type}`),
  )
  return [rule(translated, ACCEPT, comment), ...discovery]
}

/** Adds the rules to the table `filter`, which must have `DOCKER_CHAIN`. */
export function withHairpin({ chains, hooks, userChain }: WantedTable, family: Family): WantedTable {
  return {
    chains: new Map([...chains, [HAIRPIN_CHAIN, hairpinRules(family)]]),
    hooks: [...hooks, hook(DOCKER_CHAIN, HAIRPIN_CHAIN, "first")],
    userChain,
  }
}
