/** Routes in `apply` and `export`, of tenants, and in backups. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { mkdirSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { generateIdentity, identityToRecipient } from "age-encryption"
import type { RouteEntry } from "../../../src/model/file/schema.ts"
import type { RouteView } from "../../../src/model/routing/route.ts"
import { OUTSIDE, TestCluster, type TestNode } from "../../support/cluster.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../../support/needs.ts"
import { until } from "../../support/wait.ts"

const LAN = "192.168.7.0/24"
const ROUTERS = { a: "10.65.10.253", b: "10.65.10.254" }

const fileOf = (...routes: RouteEntry[]) => ({
  input: JSON.stringify({ name: "home", networks: { red: { subnet: "10.65.10.0/24", routes } } }),
})

describeUnless(NOT_ROOT, notInstalled("nft"))("stored routes", () => {
  let cluster: TestCluster
  let server: TestNode
  let client: TestNode

  const nextHop = () => client.exec("app", `ip route get ${OUTSIDE}`).match(/via (\S+)/)![1]

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"] })
    ;[server, client] = cluster.nodes as [TestNode, TestNode]
    server.ovl("apply -", fileOf({ to: "default", via: "a", from: "app" }))
    for (const [name, ip] of Object.entries(ROUTERS)) server.ovl(`run -d --network red --name ${name} --ip ${ip}`)
    client.ovl("run -d --network red --name app")
  })
  afterAll(() => cluster.close())

  test("a file changes the router while packets flow, and none leaves by the member's own node", async () => {
    client.exec(
      "app",
      "nft table ip seen { chain out { type filter hook postrouting priority 0 ; oifname eth1 counter ; } ; }",
    )
    const flood = client.machine.start(["ip", "netns", "exec", "ovl-app", "python3", "-Sc", FLOOD, OUTSIDE])
    await flood.waitForOutput("sends")
    for (const [before, via] of [
      ["a", "b"],
      ["b", "a"],
      ["a", "b"],
    ] as const) {
      const lines = server.ovl("apply -", fileOf({ to: "default", via, from: "app" }))
      expect([lines, nextHop()]).toEqual([
        `~ route to default from app in red (via: ${before} -> ${via})\n1 changed`,
        ROUTERS[via],
      ])
    }
    // A refused datagram would have ended it.
    expect(flood.running).toBe(true)
    flood.signal("SIGTERM")
    expect(client.exec("app", "nft list table ip seen")).toContain("counter packets 0 ")
    expect(client.ovl("events --type route_updated").split("\n")).toHaveLength(3)
    const input = client.ovl("export")
    expect(input).toContain("    routes:\n      - {to: default, from: app, via: b}")
    expect(client.ovl("apply -", { input })).toStartWith("no changes")
  })

  test("a mistake names its line, and a router that does not run is a warning", () => {
    const input =
      "networks:\n  red:\n    subnet: 10.65.10.0/24\n    routes:\n      - {to: 10.65.10.7, via: a}\n      - {to: default}\n"
    const { status, stderr } = server.try("apply -", { input })
    expect([status, stderr]).toEqual([
      2,
      expect.stringMatching(/:5:.*network red itself.*:6:.*either a workload or a node/s),
    ])
    const typo = server.try("apply -", fileOf({ to: LAN, via: "c" }))
    expect(typo.stderr).toContain("is down: no workload c runs on the network")
    server.ovl("apply - --prune", fileOf({ to: "default", via: "b", from: "app" }))
  })

  test("a tenant's token applies routes by workloads only, and tenant rm names and removes both kinds", () => {
    server.ovl("tenant create acme")
    const env = {
      OVL_API_URL: "http://127.0.0.1:8500",
      OVL_API_TOKEN: server.ovl("token create --tenant acme --access write"),
    }
    const asTenant = (line: string, ...routes: RouteEntry[]) => server.try(line, { ...fileOf(...routes), env })
    const byNode = { to: LAN, node: "n2" }
    const byWorkload = { to: "default", via: "vpn" }
    const refusal = { stderr: expect.stringContaining("a route by a node is for administrators") }
    expect(asTenant("apply -", byNode)).toMatchObject(refusal)
    expect(asTenant("apply -", byWorkload).status).toBe(0)
    server.ovl("apply - --tenant acme", fileOf(byNode, byWorkload))
    expect(asTenant("apply - --prune", byWorkload)).toMatchObject(refusal)
    expect(asTenant("apply - --prune", byWorkload, byNode).stdout).toBe("no changes\n")
    expect(asTenant("network rm red")).toMatchObject({ status: 0, stderr: expect.stringContaining("2 routes") })

    server.ovl("apply - --tenant acme", fileOf(byNode, byWorkload))
    expect(server.json("tenant inspect acme")).toMatchObject({ routes: 2 })
    expect(server.try("network prune --yes --tenant acme").stderr).toContain("nothing to remove")
    const preview = server.try("tenant rm acme --force --dry-run").stderr
    for (const id of server.ovl("route ls -q --tenant acme").split("\n"))
      expect(preview).toContain(`route ${id} on red.acme`)
    server.ovl("tenant rm acme --force")
    expect(server.json<RouteView[]>("route ls --all-tenants")).toMatchObject([{ via: "b" }])
  })

  test("a restore brings back the routes as they were saved", async () => {
    const [file, key] = ["backup", "key"].map((name) => join(cluster.scratch, name)) as [string, string]
    const identity = await generateIdentity()
    writeFileSync(key, identity, { mode: 0o600 })
    server.ovl(`backup save ${file} --recipient ${await identityToRecipient(identity)}`)
    expect(server.ovl(`backup inspect ${file} --passphrase-file ${key}`)).toMatch(/^routes +1$/m)
    server.ovl("apply -", fileOf({ to: "default", via: "a", from: "app" }, { to: LAN, via: "a" }))
    expect(nextHop()).toBe(ROUTERS.a)
    await server.stop("SIGKILL")
    rmSync(server.dataDir, { recursive: true })
    mkdirSync(server.dataDir, { mode: 0o700 })
    await server.serve({ extra: ["--restore", file, "--passphrase-file", key] })
    await until(
      () => client.try(`exec app ip route get ${OUTSIDE}`).stdout.includes(ROUTERS.b),
      "the former router is back",
    )
    expect(client.exec("app", "ip route show table all")).not.toContain(LAN)
    expect(client.json<RouteView[]>("route ls")).toMatchObject([{ via: "b", origin: "home" }])
  })
})

const FLOOD = `
import socket, sys, time
flow = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
print("sends", flush=True)
while True:
    flow.sendto(b"x", (sys.argv[1], 9))
    time.sleep(0.0002)
`
