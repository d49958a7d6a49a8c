/**
 * Warns that the administrator's filters in DOCKER-USER, such as the bans of fail2ban, may not guard the ports that
 * ovl publishes. ovl accepts their connections in a chain of its own, and which rules precede that depends on the order
 * in which the programs have started.
 */
import { listOf } from "../../base/name-list.ts"
import type { Family } from "../../model/addresses/ip.ts"
import { DOCKER_USER_CHAIN, USER_CHAIN, type UserRulesReading } from "../../model/kernel/firewall.ts"
import { isReachableAddress } from "../../model/nodes/node-addresses.ts"
import type { Problem } from "../../model/nodes/node.ts"
import type { Component } from "../components.ts"
import type { ObservedPort } from "./observed-ports.ts"

export class DockerFilters implements Component {
  readonly #counts = new Map<Family, UserRulesReading["dockerFilters"]>()

  constructor(private readonly publishedPorts: () => ObservedPort[]) {}

  follow({ family, dockerFilters }: UserRulesReading): void {
    this.#counts.set(family, dockerFilters)
  }

  has(family: Family): boolean {
    return Boolean(this.#counts.get(family)?.all)
  }

  problems(): Problem[] {
    return [...this.#counts].flatMap(([family, { onlyThere }]) => {
      if (onlyThere === 0) return []
      const hasClients = ({ address }: ObservedPort) => address === null || isReachableAddress(address)
      const ports = this.publishedPorts().filter((port) => port.family === family && hasClients(port))
      if (ports.length === 0) return []
      const names = listOf(ports.map(({ subject, owner }) => `${subject} of ${owner}`))
      const program = family === 4 ? "iptables" : "ip6tables"
      return {
        code: "docker_user_bypassed",
        level: "warning",
        message: `your IPv${family} rules in ${DOCKER_USER_CHAIN} may not guard the ports that ovl publishes: ${names}`,
        hint: `copy your rules of \`${program} -S ${DOCKER_USER_CHAIN}\` to the chain ${USER_CHAIN} on every node: all of them, in their order, with RETURN in place of ACCEPT`,
      }
    })
  }
}
