/** Version 0.3 has a set for each selector of a closed network, and a line for each port. This build has neither. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { join } from "node:path"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import type { Background } from "../support/host.ts"
import { inNetns } from "../support/kernel-view.ts"
import { describeUnless, isRoot, NOT_ROOT, notInstalled } from "../support/needs.ts"
import { ServicePeer, type Target } from "../support/service-peer.ts"
import { until } from "../support/wait.ts"
import { releasedProgram } from "./released.ts"
import { upgradeAllAtOnce } from "./replace-program.ts"

const released = isRoot ? releasedProgram("0.3.0") : { missing: NOT_ROOT }
const before = "path" in released ? [released.path] : []
const ECHO = [process.execPath, join(import.meta.dir, "../support/udp-echo.ts")]
const DB = "10.65.10.9"
/** Enough for this build to write its table in slices. */
const OTHER_RULES = Array.from({ length: 300 }, (_, n) => ({ from: `a${n}`, to: `b${n}`, port: 80 }))

describeUnless("missing" in released ? released.missing : null, notInstalled("nft"))("the rules of 0.3.0", () => {
  let cluster: TestCluster
  let node: TestNode
  let stream: Background
  let flood: Background
  let exchange: () => Promise<string[]>

  const inside = (workload: string, ...command: string[]) =>
    node.machine.start(["ip", "netns", "exec", `ovl-${workload}`, ...command])
  const sets = () => inNetns(node, node.hidden("red"), "nft -t list sets inet").match(/set (of_|selected)/g)!

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["node"], start: false })
    node = cluster.node("node")
    node.program = before
    await node.serve()
    const rules = [{ from: "web", to: "db", port: ["53/udp", "55/udp", 8080] }, ...OTHER_RULES]
    const red = { subnet: "10.65.10.0/24", internal: true, closed: true, rules }
    node.ovl("apply -", { input: JSON.stringify({ networks: { red } }) })
    const web = await ServicePeer.run(node, "web", "--network red")
    await ServicePeer.run(node, "db", `--network red --ip ${DB}`)
    await inside("db", ...ECHO, "serve", "53", "db").waitForOutput("listens")
    const connection: Target = [DB, 8080, "tcp"]
    exchange = await web.open([connection])
    stream = inside("web", ...ECHO, "ask", DB, "53")
    // To a port between two allowed ones.
    flood = inside("web", "python3", "-Sc", FLOOD, DB)
    await flood.waitForOutput("sends")
  })
  afterAll(() => cluster.close())

  test("an upgrade loses no allowed packet, keeps connections and lets no other packet pass", async () => {
    await upgradeAllAtOnce([node])
    await until(() => sets().every((each) => each === "set selected"), "the table is written")
    expect(node.ovl("network inspect red --kernel")).toMatch(/ok .*table inet ovl_rules with 301 rules/)
    stream.write("upgraded")
    await stream.waitForOutput("upgraded")
    expect([await exchange(), flood.running]).toEqual([["db"], true])
    // Nothing listens there, so the workload would count each datagram that arrives.
    expect(inNetns(node, "ovl-db", "nstat -asz UdpNoPorts")).toMatch(/UdpNoPorts +0 /)
  })
})

const FLOOD = `
import socket, sys, time
flow = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
print("sends", flush=True)
while True:
    flow.sendto(b"?", (sys.argv[1], 54))
    time.sleep(0.001)`
