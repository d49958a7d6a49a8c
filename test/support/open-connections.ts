/** Open connections to published ports while the firewall of their nodes is flushed. */
import { expect } from "bun:test"
import type { TestNode } from "./cluster.ts"
import type { TestHost } from "./host.ts"
import { ServicePeer, type Target } from "./service-peer.ts"
import { until } from "./wait.ts"

/** The targets lead to a `ServicePeer` called `echo`. The daemons are paused, so that packets surely pass between the flush and its repair. */
export async function expectToOutlastFlush(outside: TestHost, nodes: TestNode[], targets: Target[]): Promise<void> {
  const client = await ServicePeer.clientOn(outside)
  const exchange = await client.open(targets)
  const answered = targets.map(() => "echo")
  expect(await exchange()).toEqual(answered)
  const repairs = nodes.map((node) => node.status().kernel.repairs)
  try {
    for (const node of nodes) {
      node.daemon!.signal("SIGSTOP")
      node.machine.run("nft flush ruleset")
    }
    expect(await exchange()).toEqual(answered)
  } finally {
    for (const node of nodes) node.daemon!.signal("SIGCONT")
  }
  await until(() => nodes.every((node, at) => node.status().kernel.repairs > repairs[at]!), "the rules are back")
  expect(await exchange()).toEqual(answered)
  await client.stop()
}
