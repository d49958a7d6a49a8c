/** Consul's paths besides keys: members, catalog, health, status, operator. */
import { expect, test } from "bun:test"
import { openFixture, SELF } from "./api-fixture.ts"
import { untilNoWaiters, onBothRoles, waitingFor } from "./api-kv.ts"
import { until } from "../support/wait.ts"
import { announcementOf } from "../support/heartbeat.ts"

onBothRoles("Consul's members", (kv) => {
  const json = async (path: string) => (await kv.ask("GET", path)).json()

  test("/v1/status", async () => {
    expect(await kv.text("GET", "/v1/status/leader")).toBe('200 "192.168.1.51:8300"')
    expect(await kv.text("GET", "/v1/status/leader?dc=dc1")).toBe('200 "192.168.1.51:8300"')
    expect(await kv.text("GET", "/v1/status/leader?dc=dc2")).toBe("500 No path to datacenter")
    expect(await kv.text("GET", "/v1/status/peers")).toBe('200 ["192.168.1.51:8300"]')
  })

  test("/v1/agent/self and members", async () => {
    await kv.fixture.node.cluster.announceNode(announcementOf({ id: SELF }))
    await until(() => kv.fixture.node.clusterState.alive.has(SELF))
    const self = (await json("/v1/agent/self")) as {
      Config: { Server: boolean }
      Member: { Tags: Record<string, string> }
      DebugConfig: object
    }
    const isServer = self.Config.Server
    expect(self).toMatchObject({ DebugConfig: {}, Coord: null })
    // `consul info` prints nothing but strings.
    const values = Object.values((self as unknown as { Stats: Record<string, object> }).Stats).flatMap(Object.values)
    expect(values.filter((value) => typeof value !== "string")).toEqual([])
    expect(self).toMatchObject({
      Stats: {
        build: { prerelease: "", revision: expect.any(String), version: expect.any(String) },
        consul: { leader: "true", leader_addr: "192.168.1.51:8300", server: String(isServer) },
        serf_lan: { members: "1", failed: "0", left: "0" },
      },
      Meta: {},
    })
    expect(self.Config).toMatchObject({
      Datacenter: "dc1",
      PrimaryDatacenter: "dc1",
      NodeName: "swarm-01",
      NodeID: SELF,
      Version: expect.stringMatching(/^1\.\d+\.\d+$/),
    })
    const member = { Name: "swarm-01", Addr: "192.168.1.51", Port: 8300, Status: 1, ProtocolMax: 5, DelegateCur: 4 }
    expect(self.Member).toMatchObject({ ...member, Tags: { role: "consul", dc: "dc1" } })
    expect(self.Member.Tags.build).toBe("1.21.0:ovl-0.7.0")
    expect(self.DebugConfig).toMatchObject({ ConnectEnabled: false, GRPCPort: -1, DNSPort: -1, DNSAddrs: [] })
    const Tags = { ...self.Member.Tags, segment: undefined, build: "0.7.0" }
    expect(await json("/v1/agent/members")).toEqual([{ ...self.Member, Tags }])
  })

  test("/v1/agent/services, checks and metrics", async () => {
    expect(await kv.text("GET", "/v1/agent/services")).toBe("200 {}")
    expect(await kv.text("GET", "/v1/agent/checks")).toBe("200 {}")
    expect(await json("/v1/agent/metrics")).toMatchObject({ Gauges: expect.any(Array), Counters: [] })
  })

  test("/v1/catalog", async () => {
    expect(await kv.text("GET", "/v1/catalog/datacenters")).toBe('200 ["dc1"]')
    expect(await kv.text("GET", "/v1/catalog/services")).toBe('200 {"consul":[]}')
    const answer = await kv.ask("GET", "/v1/catalog/nodes")
    expect(Number(answer.headers.get("x-consul-index"))).toBeGreaterThan(0)
    expect(answer.headers.get("x-consul-knownleader")).toBe("true")
    expect(answer.headers.get("x-consul-effective-consistency")).toBe("leader")
    const nodes = (await answer.json()) as { ModifyIndex: number }[]
    const node = { ID: SELF, Node: "swarm-01", Address: "192.168.1.51", Datacenter: "dc1", Meta: {} }
    expect(nodes).toEqual([expect.objectContaining(node)])
    expect(nodes[0]!.ModifyIndex).toBeGreaterThan(0)
    expect(await json("/v1/catalog/service/consul")).toMatchObject([
      { Node: "swarm-01", ServiceName: "consul", ServicePort: 8300 },
    ])
    expect(await kv.text("GET", "/v1/catalog/service/web")).toBe("200 []")
    expect(await json("/v1/catalog/node/SWARM-01")).toMatchObject({
      Node: node,
      Services: { consul: { ID: "consul" } },
    })
    expect(await kv.text("GET", "/v1/catalog/node/none")).toBe("200 null")
    expect(await kv.text("GET", "/v1/catalog/node/")).toBe("400 Missing node name")
  })

  test("/v1/health", async () => {
    await kv.fixture.node.cluster.announceNode(announcementOf({ id: SELF }))
    const check = {
      Node: "swarm-01",
      CheckID: "serfHealth",
      Name: "Serf Health Status",
      Status: "passing",
      ServiceTags: [],
    }
    expect(await json("/v1/health/node/swarm-01")).toMatchObject([check])
    expect(await kv.text("GET", "/v1/health/node/none")).toBe("200 []")
    expect(await json("/v1/health/service/consul?passing=1")).toMatchObject([
      { Node: { Node: "swarm-01" }, Checks: [check] },
    ])
    expect(await kv.text("GET", "/v1/health/service/web")).toBe("200 []")
    expect(await kv.text("GET", "/v1/health/checks/consul")).toBe("200 []")
    expect(await json("/v1/health/state/any")).toMatchObject([check])
    expect(await kv.text("GET", "/v1/health/state/critical")).toBe("200 []")
    expect(await kv.text("GET", "/v1/health/state/purple")).toBe('400 Invalid check state: "purple"')
  })

  test("waiting for the cluster state to change", async () => {
    const waiting = kv.ask("GET", `/v1/health/state/any?index=${await kv.index("/v1/health/state/any")}`)
    await waitingFor(kv.fixture)
    await kv.ask("PUT", "/v1/kv/other", "x")
    await kv.fixture.node.cluster.updateNode({ id: SELF, facts: { version: `0.${Date.now()}.0` } })
    expect((await waiting).status).toBe(200)
    await untilNoWaiters(kv.fixture)
  })

  test("paths that are left out are refused by name", async () => {
    const path = "/v1/agent/connect/ca/roots"
    expect(await kv.text("GET", path)).toBe(`404 No such endpoint: ${path} is not supported`)
  })

  test("/v1/operator", async () => {
    const headers = { "X-Consul-Token": kv.fixture.tokens.server }
    const configuration = await kv.ask("GET", "/v1/operator/raft/configuration", undefined, headers)
    expect(await configuration.json()).toMatchObject({
      Servers: [
        { ID: SELF, Node: "swarm-01", Address: "192.168.1.51:8300", Leader: true, Voter: true, ProtocolVersion: "3" },
      ],
    })
    const health = await kv.ask("GET", "/v1/operator/autopilot/health", undefined, headers)
    expect(await health.json()).toMatchObject({ Healthy: true, FailureTolerance: 0, Servers: [{ Name: "swarm-01" }] })
    const peer = async (query: string) => {
      const answer = await kv.ask("DELETE", `/v1/operator/raft/peer${query}`, undefined, headers)
      return `${answer.status} ${await answer.text()}`
    }
    for (const query of ["", "?id=x&address=y"]) expect(await peer(query)).toMatch(/^400 .* exactly one of/)
    expect(await peer("?id=x")).toBe('500 id "x" was not found in the Raft configuration')
    const transfer = await kv.ask("POST", "/v1/operator/raft/transfer-leader", undefined, headers)
    expect([transfer.status, await transfer.text()]).toEqual([
      409,
      "cannot transfer leadership: there is no other voter",
    ])
    expect((await kv.ask("GET", "/v1/operator/raft/configuration")).status).toBe(403)
    const socket = await fetch("http://localhost/v1/operator/raft/configuration", { unix: kv.fixture.socket })
    expect(socket.status).toBe(200)
  })

  test("ACL paths", async () => {
    expect(await kv.text("GET", "/v1/acl/tokens")).toBe("401 ACL support disabled")
    expect(await kv.text("PUT", "/v1/acl/bootstrap")).toBe("401 ACL support disabled")
  })
})

test("without a server, a client answers like Consul", async () => {
  const fixture = await openFixture({ role: "client" })
  await fixture.losePeers()
  const ask = async (path: string) => {
    const answer = await fetch(fixture.url + path)
    return `${answer.status} ${await answer.text()}`
  }
  expect(await ask("/v1/kv/x")).toBe("500 No cluster leader")
  expect(await ask("/v1/catalog/nodes")).toBe("500 No cluster leader")
  expect(await ask("/v1/agent/self")).toStartWith("200 ")
  await fixture.close()
})
