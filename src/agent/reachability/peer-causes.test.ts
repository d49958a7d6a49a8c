import { expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import type { FoundCause, SoughtPacket } from "../../model/diagnostics/sought-packet.ts"
import { clusterStateOf, NODE_1, NODE_2, nodeRecord } from "../../overlay/fixture.ts"
import { PeerCauses, type PeerCausesOptions, RESULT_MAX_AGE_MS } from "./peer-causes.ts"
import type { Problem } from "../../model/problem.ts"

const self = nodeRecord(NODE_1, "192.0.2.1")
const peer = nodeRecord(NODE_2, "192.0.2.2")
const BLOCKED: Problem = { code: "path_blocked", peer: peer.name, message: "blocked", hint: "", level: "error" }

/** Returns the causes of a node whose searches end only when the test ends them. */
function open() {
  const clock = new ManualClock()
  const searches: { packets: readonly SoughtPacket[]; end(cause: FoundCause | null): void }[] = []
  const causes = new PeerCauses({
    nodeId: NODE_1,
    clock,
    clusterState: clusterStateOf({ nodes: [self, peer], networks: [], endpoints: [] }),
    causes: { find: (packets: SoughtPacket[]) => new Promise((end) => searches.push({ packets, end })) },
    paths: { pairsWith: () => [{ peer, shared: {} }] },
    conflict: { watch() {} },
  } as unknown as PeerCausesOptions)
  return { clock, searches, causes }
}

test("a blocked path is searched before the tunnel", () => {
  const { searches, causes } = open()
  void causes.searchPaths([{ ...BLOCKED, code: "handshake_failed" }, BLOCKED])
  expect(searches.map(({ packets }) => packets[0]?.port)).toEqual([4789, 4794])
})

test("a cause stays until the next search has ended", async () => {
  const { clock, searches, causes } = open()
  const first = causes.searchPaths([BLOCKED])
  searches[0]!.end({ text: "rule 7 drops", hint: "nft insert" })
  await first
  clock.advance(RESULT_MAX_AGE_MS + 1)
  const second = causes.searchPaths([BLOCKED])
  expect(causes.explained(BLOCKED).message).toBe("blocked: rule 7 drops")
  searches[1]!.end(null)
  await second
  expect(causes.explained(BLOCKED).message).toBe("blocked; cause unknown")
})
