import { expect, test } from "bun:test"
import { endpointRecord, networkRecord, NODE_1, NODE_2, nodeRecord, RED } from "../../overlay/fixture.ts"
import type { Family } from "../../model/addresses/ip.ts"
import { ClusterState, type Change } from "../../model/cluster-state.ts"
import { type Findings, NO_FINDINGS } from "../../model/services/findings.ts"
import { serviceRecord } from "../../model/services/fixture.ts"
import { healthIn, membersOf } from "../../model/services/members.ts"
import { memberId } from "../../model/services/service.ts"

const web = serviceRecord(1, RED, { select: "any" })
const own = endpointRecord(1, RED, NODE_1, "10.65.10.2/24")
const far = endpointRecord(2, RED, NODE_2, "10.65.10.3/24")

/** Returns a cluster state with two nodes that have one endpoint each. Neither node counts as alive. */
function clusterStateOfBoth(): ClusterState {
  const clusterState = new ClusterState()
  const nodes = [nodeRecord(NODE_1, "192.0.2.1"), nodeRecord(NODE_2, "192.0.2.2")]
  const changes: Change[] = [
    ...nodes.map((value): Change => ({ type: "node", id: value.id, value })),
    { type: "network", id: RED, value: networkRecord(RED, 256) },
    ...[own, far].map((value): Change => ({ type: "endpoint", id: value.id, value })),
  ]
  clusterState.apply({ revision: 1, snapshot: true, changes })
  return clusterState
}

/** Returns the health, in IPv4 and IPv6, of a remote member whose host's kernel lacks an endpoint of this node. */
function healthOfOutdated(ownFailsIn?: Family): string[] {
  const findings: Findings = {
    ...NO_FINDINGS,
    verdictOf: (id) => ({
      isPassing: true,
      output: "",
      failsIn: id === memberId(web.id, own.id) ? ownFailsIn : undefined,
    }),
    reachOf: ({ nodeId }) => (nodeId === NODE_2 ? "outdated" : undefined),
  }
  const member = membersOf(clusterStateOfBoth(), web, findings).find(({ endpoint }) => endpoint.id === far.id)!
  return [healthIn(member, 4), healthIn(member, 6)]
}

test("a member in doubt is left out only if others pass in each family", () => {
  expect(healthOfOutdated()).toEqual(["critical", "critical"])
  expect(healthOfOutdated(6)).toEqual(["passing", "passing"])
})

test.each([
  [true, "critical"],
  [false, "passing"],
] as const)("if another member passes (%p), a stalled member counts as %s", (isOtherPassing, health) => {
  const verdictOf = (id: string) =>
    id === memberId(web.id, own.id)
      ? ({ isPassing: false, output: "", isStalled: true } as const)
      : { isPassing: isOtherPassing, output: "" }
  const [stalled] = membersOf(clusterStateOfBoth(), web, { ...NO_FINDINGS, verdictOf })
  expect({ shown: stalled!.health, traffic: healthIn(stalled!, 4) }).toEqual({ shown: "critical", traffic: health })
})

test("a member of a failed node whose host is not watched is left out as unchecked, not as silent", () => {
  const clusterState = clusterStateOfBoth()
  const findings: Findings = {
    ...NO_FINDINGS,
    verdictOf: (id) => (id === memberId(web.id, own.id) ? { isPassing: true, output: "" } : undefined),
  }
  expect(membersOf(clusterState, { ...web, check: "none" }, findings)).toMatchObject([
    { health: "passing" },
    { health: "critical", output: `not checked since node ${clusterState.nameOf("nodes", NODE_2)} failed` },
  ])
})
