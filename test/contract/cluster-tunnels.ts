/** The contract of `Cluster`: keys of the tunnel, secure networks, and nodes behind NAT. */
import { expect, test } from "bun:test"
import type { JoinRequest } from "../../src/cluster/cluster.ts"
import { versionedNodeInCluster } from "../../src/cluster/nodes/nodes.ts"
import { nodeLease } from "../../src/model/store/keys.ts"
import { endpointSpec, type Harness, joinRequest, networkSpec, outcome } from "./cluster-harness.ts"
import { announcementOf } from "../support/heartbeat.ts"

const key = (byte: number) => Buffer.alloc(32, byte).toString("base64")
const facts = (now: number, next?: number) => ({ publicKey: key(now), nextKey: next ? key(next) : null, instance: "" })

export function tunnelsContract(harness: () => Harness): void {
  test("a secure network takes endpoints only from nodes with a tunnel", async () => {
    const { cluster, node } = harness()
    const { network } = await cluster.createNetwork(networkSpec("vault", "10.1.0.0/24", { secure: true }))
    const attach = (name: string) => cluster.createEndpoints([endpointSpec(network.id, node, name)])
    expect(await outcome(attach("a"))).toContain("tunnel_missing")
    await cluster.updateTunnel({ id: node, facts: facts(1) })
    await attach("a")
  })

  test("keys are unique, one live node at a time changes its key, and keeps its address", async () => {
    const { cluster, local, store, node, otherNode } = harness()
    await local.updateTunnel({ id: otherNode, facts: facts(1) })
    expect(await outcome(cluster.updateTunnel({ id: node, facts: facts(1) }))).toContain("tunnel_key_taken")
    await cluster.updateTunnel({ id: node, facts: facts(2) })
    expect(await outcome(cluster.requestKeyRotation({ id: node }))).toContain("does not respond")
    for (const nodeId of [otherNode, node]) await local.announceNode(announcementOf({ id: nodeId }))
    await cluster.requestKeyRotation({ id: node })
    for (const step of [facts(2), facts(2, 3), facts(3, 3), facts(3)]) {
      expect(await outcome(cluster.requestKeyRotation({ id: otherNode }))).toContain("is changing its key")
      await cluster.updateTunnel({ id: node, facts: step })
    }
    await cluster.requestKeyRotation({ id: otherNode })
    expect(versionedNodeInCluster(store, node).node.tunnel).toEqual({
      ...facts(3),
      address: "247.110.0.2",
      rotating: false,
    })
  })

  test("a node that fails in its rotation keeps its step, and holds up no other", async () => {
    const { cluster, local, store, node, otherNode } = harness()
    await local.updateTunnel({ id: otherNode, facts: facts(1) })
    await local.updateTunnel({ id: node, facts: facts(2) })
    for (const nodeId of [otherNode, node]) await local.announceNode(announcementOf({ id: nodeId }))
    await cluster.requestKeyRotation({ id: otherNode })
    await local.updateTunnel({ id: otherNode, facts: facts(1, 3) })
    await store.revokeLease(nodeLease(otherNode))
    await cluster.requestKeyRotation({ id: node })
    expect(versionedNodeInCluster(store, otherNode).node.tunnel).toMatchObject({ ...facts(1, 3), rotating: true })
  })

  test("a node is behind NAT if it says so, or calls from an address that it lacks", async () => {
    const { local } = harness()
    const cases: [Partial<JoinRequest>, true | undefined][] = [
      [{ source: "::ffff:203.0.113.1" }, true],
      [{ source: "10.7.0.1" }, undefined],
      [{ source: "127.0.0.1" }, undefined],
      [{ source: "203.0.113.1", nat: false }, undefined],
      [{ source: "10.7.0.1", nat: true }, true],
    ]
    for (const [at, [changes, nat]] of cases.entries()) {
      const own = { name: `n${at}`, address: `10.0.0.${nat ? 1 : at}`, localAddresses: ["10.7.0.1"] }
      expect((await local.join(await joinRequest(local, { ...own, ...changes }))).node.nat).toBe(nat)
    }
  })
}
