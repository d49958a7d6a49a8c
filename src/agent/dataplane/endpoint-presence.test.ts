import { expect, test } from "bun:test"
import { clusterStateOf, endpointRecord, networkRecord, NODE_1, nodeRecord, RED } from "../../overlay/fixture.ts"
import { EndpointPresence, type EndpointPresenceOptions } from "./endpoint-presence.ts"

test("the host's processes are read again only when the known holder has left the namespace", async () => {
  const endpoint = endpointRecord(1, RED, NODE_1, "10.65.10.2/24", { netns: "/run/netns/web", netnsId: "4:7" })
  let holder = 100
  let readings = 0
  const kernel: EndpointPresenceOptions["kernel"] = {
    identify: (path) => (path === `/proc/${holder}/ns/net` ? "4:7" : null),
    observePort: () => ({}) as ReturnType<EndpointPresenceOptions["kernel"]["observePort"]>,
    namespaceHolders() {
      readings++
      return new Map([["4:7", holder]])
    },
  }
  const nodes = [nodeRecord(NODE_1, "192.168.1.51")]
  const clusterState = clusterStateOf({ nodes, networks: [networkRecord(RED, 256)], endpoints: [endpoint] })
  const presence = new EndpointPresence({ kernel, clusterState, nodeId: NODE_1 })
  const found: (number | null)[] = []
  for (holder of [100, 100, 100, 200]) {
    found.push(presence.holderOf(endpoint))
    await Promise.resolve()
  }
  expect({ found, readings }).toEqual({ found: [100, 100, 100, 200], readings: 2 })
})
