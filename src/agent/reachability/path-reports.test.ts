import { expect, test } from "bun:test"
import type { ProbeView } from "../../model/diagnostics/probe.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { clusterStateOf, NODE_1, NODE_2, nodeRecord } from "../../overlay/fixture.ts"
import { assessProbe, networkPaths } from "./path-reports.ts"
import type { PairFacts } from "./path-status.ts"

const OPEN = { small: true, full: true }
const SHUT = { small: false, full: false }
const BLOCKED = { node: "h2", there: SHUT, back: SHUT, largest: null } as ProbeView

function pair(ofPeer: Partial<NodeRecord>, more: Partial<PairFacts> = {}): PairFacts {
  const self = nodeRecord(NODE_1, "192.168.1.51")
  const peer = { ...nodeRecord(NODE_2, "10.0.0.2"), ...ofPeer }
  const clusterState = clusterStateOf({ nodes: [self, peer], networks: [], endpoints: [] })
  return {
    clusterState,
    self,
    peer,
    shared: { hasPlain: false, hasSecure: false, networkIds: [] },
    faults: null,
    tunnel: null,
    isBlockedInTunnel: false,
    ...more,
  }
}

test("a node with a forwarded address is across NAT without a shared network too, unless a probe arrives", () => {
  const forwarded = pair({ observed: ["198.51.100.7"] })
  expect(assessProbe(BLOCKED, forwarded, true)).toEqual({ ...BLOCKED, acrossNat: true })
  expect(assessProbe({ ...BLOCKED, back: OPEN }, forwarded, true)).toEqual({ ...BLOCKED, back: OPEN })
  expect(assessProbe(BLOCKED, pair({}), true)).toEqual(BLOCKED)
})

test("a pair's secure networks can be relayed while its plain ones use VXLAN", () => {
  const view = { node: "h2", kind: "relay", via: "hub", endpoint: null, why: "blocked" } as const
  const tunnel = { view, isTranslated: null, warnings: [] }
  const paths = networkPaths([pair({}, { shared: { hasPlain: true, hasSecure: true, networkIds: [] }, tunnel })])
  expect(paths.map(({ secure, kind }) => `${secure} ${kind}`)).toEqual(["true relay", "false vxlan"])
})
