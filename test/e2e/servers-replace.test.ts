/** Replacing lost servers, and starts with outdated or missing data. */
import { afterEach, beforeEach, expect, test } from "bun:test"
import { cpSync, existsSync, readFileSync, rmSync } from "node:fs"
import { join } from "node:path"
import { ovlCommand, type TestCluster, type TestNode, withCluster } from "../support/cluster.ts"
import type { Background, CommandResult } from "../support/host.ts"
import { until } from "../support/wait.ts"
import { describeAsRoot } from "../support/needs.ts"
import { allVote, dumpsEqual, joinServer, leaderOf, raftOf, startServers } from "../support/servers.ts"

/** Starts the daemon on its data directory; it is expected to stop by itself. */
async function endOf(node: TestNode, ...verb: string[]): Promise<CommandResult> {
  const words = verb.length > 0 ? verb : ["join", "--advertise", node.address]
  return ended(node.machine.start([...ovlCommand(), ...words]))
}

async function ended(daemon: Background): Promise<CommandResult> {
  await until(
    () => !daemon.running,
    () => `it ends; it said ${daemon.stdout} ${daemon.stderr}`,
    15_000,
  )
  return daemon.ended
}

const identityOf = (node: TestNode) => JSON.parse(readFileSync(join(node.dataDir, "node.json"), "utf8"))

describeAsRoot("replaced servers", () => {
  let cluster: TestCluster
  let s1: TestNode
  let s2: TestNode
  let s3: TestNode
  let s4: TestNode
  beforeEach(async () => {
    cluster = await startServers(["s1", "s2", "s3"], ["s4"])
    ;[s1, s2, s3, s4] = cluster.nodes as [TestNode, TestNode, TestNode, TestNode]
    s1.ovl(["kv", "put", "before", "the loss"])
  })
  afterEach(() => cluster.close())

  const BETWEEN: Record<string, () => Promise<unknown>> = {
    "under the same leader": async () => {},
    "under a new leader": async () => s2.ovl("raft transfer s2"),
    "after a restart of all others": async () => {
      for (const node of [s2, s1]) await node.stop()
      await Promise.all([s1.resume(), s2.resume()])
      await leaderOf([s1, s2])
    },
  }

  for (const [when, between] of Object.entries(BETWEEN))
    test(`a server with an old copy of its data detects it and stops ${when}; nothing is lost`, async () => {
      await s3.stop()
      const copy = join(cluster.scratch, "copy")
      cpSync(s3.dataDir, copy, { recursive: true })
      await s3.resume()
      await allVote([s1, s2, s3])
      for (let n = 0; n < 5; n++) s3.ovl(["kv", "put", "since", `the copy ${n}`])
      await s3.stop()
      rmSync(s3.dataDir, { recursive: true })
      cpSync(copy, s3.dataDir, { recursive: true })
      await between()
      const done = await endOf(s3)
      expect(done.status).toBe(74)
      expect(done.stderr).toContain("is it an old copy?")
      expect(done.stderr).toContain("ovl node rm")
      expect(s1.ovl("kv get since")).toBe("the copy 4")
    })

  test("a dead server is removed and another one joins; the old one is rejected and stops", async () => {
    await s3.stop("SIGKILL")
    s1.ovl("node rm s3")
    await joinServer(s4, s2)
    await allVote([s1, s2, s4])
    expect(s4.ovl("kv get before")).toBe("the loss")
    const old = await endOf(s3)
    expect(old.status).toBe(5)
    expect(old.stderr).toContain("removed")
    expect(old.stderr).toContain("ovl down --all")
    expect(raftOf(s1).servers.map(({ name }) => name)).toEqual(["s1", "s2", "s4"])
    await dumpsEqual([s1, s2, s4])
  })

  test("a server without its store does not start, and the others continue", async () => {
    await s2.stop("SIGKILL")
    rmSync(join(s2.dataDir, "store"), { recursive: true })
    const done = await endOf(s2)
    expect(done.status).toBe(1)
    expect(done.stderr).toContain("its store is missing")
    expect(done.stderr).toContain("ovl node rm")
    s3.ovl("node rm s2")
    s2.ovl("down --all")
    await joinServer(s2, s3)
    await allVote([s1, s2, s3])
    expect(s2.ovl("kv get before")).toBe("the loss")
  })

  test("a server that waits for the store stops at once on SIGTERM", async () => {
    s4.machine.run("iptables -A INPUT -p tcp --dport 8300 -j DROP")
    const token = s1.ovl("token create --role server")
    const words = ["join", s1.address, "--server", "--token", token, "--name", "s5", "--advertise", s4.address]
    const daemon = s4.machine.start([...ovlCommand(), ...words])
    await until(() => daemon.stderr.includes("waiting for the leader"), "it waits for the store")
    await until(() => raftOf(s1).servers.some(({ name }) => name === "s5"), "it is one of them")
    daemon.signal("SIGTERM")
    expect(await ended(daemon)).toMatchObject({ status: 0 })
    s4.machine.run("iptables -F INPUT")
    // It resumes without a token.
    await s4.resume()
    await until(
      () => raftOf(s1).servers.some(({ name, lag }) => name === "s5" && lag === 0),
      "it has caught up",
      20_000,
    )
    s4.ovl("leave")
    expect(raftOf(s1).servers.map(({ name }) => name)).toEqual(["s1", "s2", "s3"])
  })
})

describeAsRoot("a single server", () => {
  test("an interrupted first start can be repeated", () =>
    withCluster({ nodes: ["alone"], start: false }, async (cluster) => {
      const alone = cluster.node("alone")
      await alone.serve()
      const { clusterId, nodeId } = identityOf(alone)
      alone.ovl(["kv", "put", "made", "before"])
      await alone.stop("SIGKILL")
      rmSync(join(alone.dataDir, "node.json"))
      await alone.serve()
      expect(identityOf(alone)).toMatchObject({ clusterId, nodeId })
      expect(alone.ovl("kv get made")).toBe("before")
      expect(alone.status().cluster.leader).toBe("alone")
      await alone.stop()
      await alone.resume()
      expect(alone.ovl("kv get made")).toBe("before")
      expect(existsSync(join(alone.dataDir, "store"))).toBe(true)
    }))
})
