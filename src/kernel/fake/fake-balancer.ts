/** The `BalancerDriver` of `FakeKernel`. Its table is a set of lines, and it has no connections. */
import { OvlError } from "../../base/errors.ts"
import { atOnce, type Steps } from "../../base/steps.ts"
import type { BalancerState, ObservedBalancer } from "../../model/services/tables.ts"
import {
  BRIDGE_NAME,
  deviceSysctl,
  familyOfRoute,
  type NamespacePath,
  RESPONDER_NAME,
} from "../../model/kernel/dataplane.ts"
import type { BalancerDriver } from "../kernel.ts"
import type { FakeHost } from "./fake-host.ts"

export class FakeBalancer implements BalancerDriver {
  hasBridgeFilter = true
  /** The namespace of each `deleteStaleConnections`. */
  readonly swept: NamespacePath[] = []

  constructor(private readonly host: FakeHost) {}

  requireBridgeFilter(): void {
    if (!this.hasBridgeFilter) throw new OvlError("bridge_filter_missing", "services need br_netfilter")
  }

  observe(ns: NamespacePath): ObservedBalancer {
    const [bridge, responder] = [BRIDGE_NAME, RESPONDER_NAME].map((name) => this.host.namespaceAt(ns).links.get(name))
    const ipv6 = this.host.sysctlOf(ns, deviceSysctl(6, RESPONDER_NAME, "disable_ipv6")) === "0"
    return {
      responder: responder ? { ...responder, ipv6 } : null,
      neighbours: [bridge, responder].flatMap((link) =>
        link ? Array.from(link.neighbours, ([ip, { mac }]) => ({ device: link.name, ip, mac })) : [],
      ),
      defaultRoutes: bridge?.routes.map(familyOfRoute) ?? [],
    }
  }

  difference(ns: NamespacePath, state: BalancerState): string[] | null {
    const { balancer } = this.host.namespaceAt(ns)
    return balancer ? [...balancer.symmetricDifference(linesOf(state))] : null
  }

  write(ns: NamespacePath, state: BalancerState | null): void {
    this.host.namespaceAt(ns).balancer = state ? linesOf(state) : undefined
  }

  change(ns: NamespacePath, before: BalancerState, after: BalancerState): void {
    const namespace = this.host.namespaceAt(ns)
    if (!namespace.balancer?.isSupersetOf(linesOf(before)))
      throw new OvlError("service_rules_refused", "no such element")
    namespace.balancer = namespace.balancer.difference(linesOf(before)).union(linesOf(after))
  }

  deleteStaleConnections(ns: NamespacePath): Steps<number> {
    this.swept.push(ns)
    return atOnce(() => 0)
  }
}

function linesOf({ addresses, members }: BalancerState): Set<string> {
  const lines = addresses.flatMap(({ vip, ports, members }) => {
    const targets = members.flatMap(({ ip, health }) => (health === "passing" ? ip : []))
    return ports.map(({ protocol, port, target }) => `${protocol} ${vip}:${port} -> ${targets}:${target}`)
  })
  return new Set([...lines, ...members.flatMap(({ ip, isLocal }) => (isLocal ? `self ${ip}` : []))])
}
