/** What an operator sees of services, on a server and two clients: listings, events, metrics, drains, a restore. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { mkdirSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { generateIdentity, identityToRecipient } from "age-encryption"
import type { ServiceView } from "../../../src/model/services/service.ts"
import { TestCluster, type TestNode } from "../../support/cluster.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { ServicePeer } from "../../support/service-peer.ts"
import { until } from "../../support/wait.ts"

const VIP = ["10.65.10.254", 80, "tcp"] as const

describeAsRoot("services in operation", () => {
  let cluster: TestCluster
  let server: TestNode
  let near: TestNode
  let far: TestNode
  let client: ServicePeer
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["server", "near", "far"] })
    ;[server, near, far] = cluster.nodes as [TestNode, TestNode, TestNode]
    for (const name of ["red", "green"]) server.ovl(`network create ${name} --subnet 10.65.10.0/24`)
    client = await ServicePeer.run(near, "client", "--network red")
    await ServicePeer.run(near, "a", "--network red --alias web")
    await ServicePeer.run(far, "b", "--network red --alias web")
    far.ovl("run -d --network red --name deaf --alias web")
  })
  afterAll(() => cluster.close())

  const health = ({ members }: ServiceView) => members.map((each) => `${each.name} ${each.node} ${each.health}`)
  const answering = async () => [...new Set((await client.ask(VIP, 6)).map((answer) => answer.split(" ")[0]))]
  const events = (node: TestNode) => node.ovl("events").match(/(?<= )(service web at|member) .*/g)
  const problems = (node: TestNode) => node.status().problems.filter(({ code }) => code !== "single_server")

  test("create returns with the first checks, and the first connection works", async () => {
    const created = server.json<ServiceView>("service create web --network red --port 80:8080")
    expect(await answering()).toEqual(["a", "b"])
    expect(created).toMatchObject({ name: "web", network: "red", tenant: "default", vip: VIP[0], check: "tcp" })
    expect(health(created)).toEqual(["a near passing", "b far passing", "deaf far critical"])
    expect(near.exec("client", "getent hosts web")).toMatch(/^10.65.10.254 /)
    expect(near.ovl("metrics")).toContain('ovl_service_members{service="web",network="red",health="passing"} 2\n')
    expect(events(near)?.sort()).toEqual([
      "member a of service web is passing",
      "member b of service web is passing",
      expect.stringMatching(/^member deaf of service web is critical: .*refused/),
      "service web at 10.65.10.254 on red created",
    ])
  })

  test("a client lists the members of a network that it does not use, and a shared name needs its network", () => {
    server.ovl("run -d --network green --name lone")
    far.ovl("service create web --network green --port 80 --select lone")
    expect(near.ovl("service ls")).toMatch(/^web +green +10.65.10.254 .* 0\/1\nweb +red +10.65.10.254 .* 2\/3$/m)
    expect(near.try("service inspect web")).toMatchObject({ status: 2, stderr: expect.stringContaining("web.red") })
    for (const node of [server, near])
      expect(problems(node)).toMatchObject([{ code: "service_unavailable", level: "warning" }])
    expect(near.try("network rm green").status).toBe(4)
    near.ovl("network rm --force green")
    expect(near.json<ServiceView>("service inspect web").network).toBe("red")
  })

  test("drain and rm fail while a live node cannot confirm them, and drain warns of a failed one", async () => {
    expect(server.try("service drain web client")).toMatchObject({ status: 3 })
    const hidden = near.hidden("red")
    // An owned table cannot be changed by another process.
    const blocker = near.machine.start(`ip netns exec ${hidden} nft -i`)
    blocker.write("delete table inet ovl; add table inet ovl { flags owner; }\n")
    await until(() => !near.status().kernel.inSync)
    expect(server.try("service drain web b")).toMatchObject({ status: 6, stderr: expect.stringContaining(": near") })
    expect(server.try("service create spare --network red --port 1").stderr).toContain("confirmed the change: near")
    expect(server.try("service rm spare")).toMatchObject({ status: 6, stderr: expect.stringContaining("is removed") })
    blocker.signal("SIGKILL")
    await until(() => near.status().kernel.inSync)
    expect(server.try("service drain web b")).toMatchObject({ status: 0, stderr: "" })
    expect(await answering()).toEqual(["a"])
    await far.stop("SIGKILL")
    expect(server.try("service drain web a")).toMatchObject({ status: 0, stderr: expect.stringMatching(/failed.*far/) })
    server.ovl("service drain web a --undo")
    await far.resume()
  }, 90_000)

  test("a restore brings back services and drains as they were saved, while connections go on", async () => {
    const [file, key] = ["backup", "key"].map((name) => join(cluster.scratch, name))
    const identity = await generateIdentity()
    writeFileSync(key!, identity, { mode: 0o600 })
    server.ovl(`backup save ${file} --recipient ${await identityToRecipient(identity)}`)
    expect(server.ovl(`backup inspect ${file} --passphrase-file ${key}`)).toMatch(/^services +1$/m)
    server.ovl("service drain web b --undo")
    server.ovl("service create later --network red --port 81")
    const exchange = await client.open([VIP, VIP])
    const before = await exchange()
    await server.stop("SIGKILL")
    rmSync(server.dataDir, { recursive: true })
    mkdirSync(server.dataDir, { mode: 0o700 })
    await server.serve({ extra: ["--restore", file!, "--passphrase-file", key!] })
    await until(() => near.try("service inspect later").status === 3)
    expect(health(near.json("service inspect web"))).toEqual(["a near passing", "b far draining", "deaf far critical"])
    expect(await answering()).toEqual(["a"])
    expect(await exchange()).toEqual(before)
  })
})
