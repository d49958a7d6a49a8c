/** Version 0.4.0 has other routing rules and packet marks. This build replaces them while packets pass. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { OUTSIDE, TestCluster, type TestNode } from "../support/cluster.ts"
import { healthy } from "../support/etcd-servers.ts"
import { describeUnless, isRoot, NOT_ROOT, notInstalled } from "../support/needs.ts"
import { brokenPaths, PORTS, routeTraffic } from "../support/routed-cluster.ts"
import { until } from "../support/wait.ts"
import { releasedProgram } from "./released.ts"
import { upgradeAllAtOnce } from "./replace-program.ts"

setDefaultTimeout(120_000)

/** Sends datagrams to the ports, one at a time, until its input ends. Then it prints how many got no answer. */
const STREAM_PROGRAM = `
import select, socket, sys
source, host, *ports = sys.argv[1:]
s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
s.bind((source, 0))
s.settimeout(5)
lost = 0
print("sending", flush=True)
while not select.select([sys.stdin], [], [], 0.002)[0]:
  for port in ports:
    s.sendto(b"?\\n", (host, int(port)))
    try: s.recv(1000)
    except OSError: lost += 1
print("lost", lost)
`

const released = isRoot ? releasedProgram("0.4.0") : { missing: NOT_ROOT }
const before = "path" in released ? [released.path] : []

describeUnless("missing" in released ? released.missing : null, notInstalled("python3"))("routing rules", () => {
  let cluster: TestCluster
  let entry: TestNode
  let member: TestNode
  const broken = () => brokenPaths(cluster, entry, member)

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["entry", "member"], start: false })
    ;[entry, member] = cluster.nodes as [TestNode, TestNode]
    for (const node of cluster.nodes) node.program = before
    await entry.serve()
    await member.join(entry)
    await routeTraffic(cluster, entry, member)
    await until(
      () => broken().length === 0,
      () => `every path works: ${broken()}`,
    )
  })
  afterAll(() => cluster.close())

  test("an upgrade loses no packet, and leaves no rule or route of the release", async () => {
    const ports = Object.values(PORTS).map(String)
    const stream = cluster.outside.start(["python3", "-uSc", STREAM_PROGRAM, OUTSIDE, entry.address, ...ports])
    await stream.waitForOutput("sending")
    await upgradeAllAtOnce(cluster.nodes)
    await healthy(entry, member)
    expect(broken()).toEqual([])
    stream.closeInput()
    expect((await stream.ended).stdout).toBe("sending\nlost 0\n")
    // This build gives all its rules and this route the protocol `kernel`, and the release none of them.
    const listed = member.machine.sh("ip -d rule; ip -d -6 rule; ip -d route show type unreachable").trim().split("\n")
    expect(listed.filter((line) => !line.includes("proto kernel"))).toEqual([])
  })
})
