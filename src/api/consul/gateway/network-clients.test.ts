import { expect, test } from "bun:test"
import { Socket } from "node:net"
import { ManualClock } from "../../../base/manual-clock.ts"
import { Shares } from "../../../base/shares.ts"
import { clusterStateOf, endpointRecord, networkRecord, NODE_1, RED } from "../../../overlay/fixture.ts"
import { NetworkClients } from "./network-clients.ts"

test.each([
  { outcome: "a rule selects it", status: 200, verdicts: ["allowed"] },
  { outcome: "no rule selects it", status: 403, verdicts: ["refused"] },
  { outcome: "the wait runs out", status: 500, verdicts: [] },
])("a request that the rules cannot judge yet waits, and gets $status if $outcome", async ({ status, verdicts }) => {
  const network = networkRecord(RED, 256, { closed: true, consul: "read" })
  const endpoints = [endpointRecord(1, RED, NODE_1, "10.65.10.2/24")]
  const clusterState = clusterStateOf({ nodes: [], networks: [network], endpoints })
  const rule = { id: "late", networkId: RED, from: "any", to: "net:consul", ports: [], created: "" }
  const recorded: string[] = []
  let isPending = true
  const wait = async () => {
    if (status === 200) clusterState.applyUnversioned([{ type: "rule", id: rule.id, value: rule }])
    isPending = status === 500
    clients.update(network)
  }
  const clients: NetworkClients = new NetworkClients(
    {
      nodeId: NODE_1,
      clusterState,
      clock: new ManualClock(),
      app: { fetch: () => new Response() },
      flows: { add: (_, { verdict, connections }) => void (connections > 0 && recorded.push(verdict)) },
      pendingRules: { has: () => isPending, wait },
      connections: new Shares(10),
    },
    network,
  )
  const socket = Object.defineProperty(new Socket(), "remoteAddress", { value: "10.65.10.2" })
  const response = await clients.accept(socket)!.answer(new Request("http://gateway/"), "/v1/status/leader")
  expect({ status: response.status, recorded, isClosed: socket.destroyed }).toEqual({
    status,
    recorded: [...verdicts],
    isClosed: false,
  })
})
