/** Every node lists the rules and the closed networks. The checks that send packets judge their effect. */
import type { NetworkView } from "../../../src/model/networks/network.ts"
import type { RuleView } from "../../../src/model/rules/rule.ts"
import { hasQuorum, isRunning } from "../model.ts"
import { ruleLine } from "../steps/rules.ts"
import { type Check, differences } from "./check.ts"

export const rules: Check = (site, model) =>
  model.hosts
    .filter((host) => isRunning(host) && host.tenants === null && hasQuorum(model))
    .flatMap(({ name }) => {
      const node = site.node(name)
      const listed = node.get<RuleView[]>("rules").map((each) => ruleLine({ ...each, port: each.ports[0] ?? null }))
      const networks = node.get<NetworkView[]>("networks")
      const closed = networks.flatMap((each) => (each.closed ? each.name : []))
      const closedEgress = networks.flatMap((each) => (each.closedEgress ? each.name : []))
      return [
        ...differences("rules", name, model.rules.map(ruleLine), listed),
        ...differences("closed networks", name, model.closed, closed),
        ...differences("closed egress", name, model.closedEgress, closedEgress),
      ]
    })

/** In a walk nothing stands against the fast path for long, but a guest on the network. */
export const fastPaths: Check = (site, model) =>
  model.hosts
    .filter((host) => isRunning(host) && hasQuorum(model))
    .flatMap(({ name }) =>
      (site.node(name).status().forwarding ?? [])
        .filter(({ reason }) => reason !== null && !/ovl_guests|records flows/.test(reason))
        .map(({ network, reason }) => ({ kind: "shortcut", text: `${name}: ${network} has none: ${reason}` })),
    )
