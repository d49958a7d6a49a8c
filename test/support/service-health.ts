/** The members of services, as a node's API shows them. */
import type { ServiceView } from "../../src/model/services/service.ts"
import type { TestNode } from "./cluster.ts"
import { until } from "./wait.ts"

export function serviceOf(node: TestNode, name: string): ServiceView | undefined {
  return node.get<ServiceView[]>("services").find((each) => each.name === name)
}

/** Such as `a passing, b critical`; undefined without the service. */
export function healthOf(node: TestNode, name: string): string | undefined {
  return serviceOf(node, name)
    ?.members.map((each) => `${each.name} ${each.health}`)
    .join(", ")
}

export function healthBecomes(node: TestNode, name: string, health: string | undefined): Promise<void> {
  const shown = () => `${name} has ${health}: ${JSON.stringify([serviceOf(node, name), node.status().problems])}`
  return until(() => healthOf(node, name) === health, shown)
}

/** The messages of the node's problems with this code. */
export function warningsOf(node: TestNode, code: string): string[] {
  return node.status().problems.flatMap((each) => (each.code === code ? each.message : []))
}
