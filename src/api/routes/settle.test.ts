import { expect, test } from "bun:test"
import type { LocalNode } from "../../agent/node-api.ts"
import { clusterStateOf, nodeRecord } from "../../overlay/fixture.ts"
import { settle } from "./settle.ts"
import { AWAITED_NODES_MAX } from "../../cluster/nodes/convergence-methods.ts"

test("with a very long list, the wait covers all nodes, and the warnings name only the listed ones", async () => {
  const nodes = ["user", "bystander", "dead"].map((name, at) =>
    nodeRecord(name, `192.168.1.${at + 1}`, { name, role: "server" }),
  )
  const requests: object[] = []
  const awaitChange = async (request: object) => {
    requests.push(request)
    return { lagging: ["user", "bystander"], failed: ["dead"], revision: 1 }
  }
  const node = {
    clusterState: clusterStateOf({ nodes, networks: [], endpoints: [] }),
    cluster: { awaitChange },
    waitForRevision: async () => {},
  } as unknown as LocalNode
  const nodeIds = Array<string>(AWAITED_NODES_MAX + 1).fill("user")
  const change = { what: "network red", revision: 1, networkIds: null, nodeIds }
  const problems = await settle({ node, waitFor: async () => {} }, change)
  expect(requests).toEqual([expect.not.objectContaining({ nodeIds: expect.anything() })])
  expect(problems.map(({ message }) => message)).toEqual(["network red: nodes have not confirmed the change: user"])
})
