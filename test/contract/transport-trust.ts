/** Contract of every transport for authentication: which peers are accepted, and what they may call. */
import { afterEach, beforeEach, describe, expect, test } from "bun:test"
import type { OvlError } from "../../src/base/errors.ts"
import { lineLog } from "../../src/base/log.ts"
import {
  CLIENT,
  closed,
  CLUSTER,
  codeOf,
  OTHER,
  SECOND_SERVER,
  SERVER,
  Stage,
  type TransportHarness,
} from "./transport-harness.ts"
import { until } from "../support/wait.ts"

export function trustContract(transport: string, makeHarness: () => Promise<TransportHarness>): void {
  describe(`transport trust: ${transport}`, () => {
    const stage = new Stage()
    beforeEach(() => stage.open(makeHarness))
    afterEach(() => stage.close())

    test("without a certificate only join may be called", async () => {
      const { address } = await stage.listen()
      const anonymous = await stage.harness.connectAnonymous({ address })
      expect(await codeOf(anonymous.call("echo", 1))).toBe("certificate_required")
      const end = await new Promise<OvlError | undefined>((r) => anonymous.subscribe("join", null, () => {}, r))
      expect(end).toMatchObject({ code: "certificate_required", kind: "unauthorized" })
      expect(await anonymous.call("join", { csr: "..." })).toEqual({ csr: "..." })
      expect(stage.handler.seen).toEqual(["stranger calls join"])
    })

    test("unauthenticated connections are limited in size, number and time", async () => {
      const limits = { unauthenticatedFrameMaxBytes: 1_000, unauthenticatedMax: 2, unauthenticatedTimeoutMs: 600 }
      const { address } = await stage.listen({ limits })
      const oversized = await stage.harness.connectAnonymous({ address })
      expect(await codeOf(oversized.call("join", "x".repeat(1_000)))).toBe("frame_too_large")
      const first = await stage.harness.connectAnonymous({ address })
      const second = await stage.harness.connectAnonymous({ address })
      const third = await stage.harness.connectAnonymous({ address })
      expect(await closed(first)).toBe("peer_busy")
      expect(await codeOf(Promise.all([second.call("join", 2), third.call("join", 3)]))).toEqual({ resolved: [2, 3] })
      const member = await stage.harness.connect({ address, expect: CLUSTER }, CLIENT)
      // The member counted as unauthenticated too until its greeting, and the oldest of three was closed.
      expect(await Promise.all([closed(second), closed(third)])).toEqual(["peer_busy", "peer_closed"])
      expect(await member.call("echo", "members stay")).toBe("members stay")
    })

    test("clients and servers with a certificate of another authority are refused", async () => {
      const { address } = await stage.listen()
      expect(await codeOf(stage.harness.connect({ address, expect: CLUSTER }, CLIENT, "theirs"))).toBe(
        "certificate_refused",
      )
      const impostor = await stage.listen({}, SERVER, "theirs")
      expect(await codeOf(stage.harness.connect({ address: impostor.address, expect: CLUSTER }, CLIENT))).toBe(
        "peer_wrong_cluster",
      )
      expect(stage.handler.seen).toEqual([])
    })

    test("a listener with a client's certificate is refused", async () => {
      const { address } = await stage.listen({}, OTHER)
      expect(await codeOf(stage.harness.connect({ address, expect: CLUSTER }, CLIENT))).toBe("peer_not_server")
    })

    test("another cluster or, for servers, another recovery epoch is refused", async () => {
      const { address } = await stage.listen({ cluster: { clusterId: "cluster-a", recoveryEpoch: 5 } })
      const connect = (clusterId: string, recoveryEpoch: number) =>
        codeOf(stage.harness.connect({ address, expect: { clusterId, recoveryEpoch } }, SECOND_SERVER))
      expect(await connect("cluster-b", 5)).toBe("wrong_cluster")
      expect(await connect("cluster-a", 4)).toBe("wrong_recovery_epoch")
      expect(await connect("cluster-a", 6)).toBe("wrong_recovery_epoch")
      expect(stage.handler.seen).toEqual([])
      const expected = { clusterId: "cluster-a", recoveryEpoch: 5 }
      const server = await stage.harness.connect({ address, expect: expected }, SECOND_SERVER)
      expect(server.remote.cluster).toEqual(expected)
    })

    test("a client with a lower recovery epoch is accepted and adopts the server's; a server with a lower one is refused", async () => {
      const cluster = { clusterId: "cluster-a", recoveryEpoch: 5 }
      const { address } = await stage.listen({ cluster })
      const connect = (clusterId: string, recoveryEpoch: number) =>
        stage.harness.connect({ address, expect: { clusterId, recoveryEpoch } }, CLIENT)
      expect((await connect("cluster-a", 3)).remote.cluster).toEqual({ clusterId: "cluster-a", recoveryEpoch: 5 })
      expect(await codeOf(connect("cluster-a", 6))).toBe("wrong_recovery_epoch")
      expect(await codeOf(connect("cluster-b", 3))).toBe("wrong_cluster")
      // After a recovery, the next greeting carries the new epoch.
      cluster.recoveryEpoch = 6
      expect((await connect("cluster-a", 6)).remote.cluster.recoveryEpoch).toBe(6)
      expect((await stage.harness.connectAnonymous({ address })).remote.cluster).toEqual(cluster)
    })

    test("an unexpected node receives nothing", async () => {
      const { address } = await stage.listen()
      const options = { address, expect: CLUSTER, nodeId: OTHER.nodeId }
      expect(await codeOf(stage.harness.connect(options, CLIENT))).toBe("peer_wrong_node")
      expect(stage.handler.seen).toEqual([])
      const intended = await stage.harness.connect({ ...options, nodeId: SERVER.nodeId }, CLIENT)
      expect(await intended.call("echo", 1)).toBe(1)
    })

    test("a server without a store accepts servers, but no clients", async () => {
      const { address } = await stage.listen({ isInCluster: (_nodeId, role) => (role === "server" ? true : "unknown") })
      expect(await codeOf(stage.harness.connect({ address, expect: CLUSTER }, CLIENT))).toBe("server_starting")
      const server = await stage.harness.connect({ address, expect: CLUSTER }, SECOND_SERVER)
      expect(await server.call("echo", 1)).toBe(1)
    })

    test("repeated refusals of a node are logged once per reason", async () => {
      const lines: string[] = []
      const log = lineLog(
        (line) => lines.push(line),
        "warn",
        () => "",
      )
      let member = false
      const { address } = await stage.listen({ isInCluster: () => member, log })
      const attempt = (recoveryEpoch: number) =>
        codeOf(stage.harness.connect({ address, expect: { clusterId: "cluster-a", recoveryEpoch } }, CLIENT))
      for (let i = 0; i < 3; i++) await attempt(0)
      for (let i = 0; i < 3; i++) await attempt(1)
      member = true
      await attempt(0)
      member = false
      await attempt(0)
      await until(() => lines.length >= 3)
      expect(
        lines.map(
          (line) => /peer connection refused peer=swarm-02 .*(no longer in the cluster|recovery)/.exec(line)?.[1],
        ),
      ).toEqual(["no longer in the cluster", "recovery", "no longer in the cluster"])
    })

    test("a removed node is refused at connect", async () => {
      const { address } = await stage.listen({ isInCluster: (nodeId) => nodeId !== CLIENT.nodeId })
      expect(await codeOf(stage.harness.connect({ address, expect: CLUSTER }, CLIENT))).toBe("not_member")
      const other = await stage.harness.connect({ address, expect: CLUSTER }, OTHER)
      expect(await other.call("echo", 1)).toBe(1)
    })

    test("disconnect closes all connections of one node only", async () => {
      const { listener, address, connection } = await stage.pair()
      const second = await stage.harness.connect({ address, expect: CLUSTER }, CLIENT)
      const other = await stage.harness.connect({ address, expect: CLUSTER }, OTHER)
      listener.disconnect(CLIENT.nodeId)
      listener.disconnect("nobody")
      expect(await Promise.all([closed(connection), closed(second)])).toEqual(["not_member", "not_member"])
      expect(await other.call("echo", 1)).toBe(1)
      expect(stage.handler.seen.filter((line) => line === "swarm-02 disconnected").length).toBe(2)
    })
  })
}
