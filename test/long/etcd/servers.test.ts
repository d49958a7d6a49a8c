/** The life of servers on etcd: joining, the commands of `ovl raft`, removal, and nodes of the last release. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { cpSync, existsSync, rmSync } from "node:fs"
import { join } from "node:path"
import { LAST_RELEASE, releasedProgram } from "../../compat/released.ts"
import { ovlCommand, type TestNode } from "../../support/cluster.ts"
import { NO_ETCD } from "../../support/etcd.ts"
import {
  ETCD_ADDRESS,
  type EtcdSite,
  healthy,
  joinWords,
  problemsOf,
  refusal,
  reports,
  startEtcdSite,
  storeAt,
} from "../../support/etcd-servers.ts"
import { describeUnless, isRoot, NOT_ROOT } from "../../support/needs.ts"
import { http, raftOf, succeeds } from "../../support/servers.ts"
import { until } from "../../support/wait.ts"

const released = isRoot ? releasedProgram(LAST_RELEASE) : { missing: NOT_ROOT }
const OLD = "path" in released ? [released.path] : []
const STORE = storeAt("/ovl/a")
const URL = STORE[1]!

describeUnless(
  NOT_ROOT,
  NO_ETCD,
  "missing" in released ? released.missing : null,
)("servers on etcd", () => {
  let site: EtcdSite
  let s1: TestNode
  let s2: TestNode
  let s3: TestNode
  let c1: TestNode
  let other: TestNode

  const wipe = async (node: TestNode) => {
    await node.stop()
    node.ovl("down --all")
  }

  beforeAll(async () => {
    site = await startEtcdSite(["s1", "s2", "s3", "c1", "other"])
    ;[s1, s2, s3, c1, other] = site.cluster.nodes as [TestNode, TestNode, TestNode, TestNode, TestNode]
    await s1.serve({ extra: STORE })
  })
  afterAll(() => site[Symbol.asyncDispose]())

  test("another cluster shares the etcd, and its servers cannot join this one", async () => {
    await other.serve({ extra: storeAt("/ovl/a/b") })
    other.ovl("kv put where b")
    expect(s1.try("kv get where").status).toBe(3)
    for (const prefix of ["/ovl/a/b", "/ovl/empty"])
      expect(refusal(s2.try([...joinWords(s2, s1, storeAt(prefix)), "--json"]))).toBe("4 store_differs")
    expect(s1.nodes()).toHaveLength(1)
    await wipe(other)
  })

  test("a server on etcd cannot join a cluster with the embedded store, also of the last release", async () => {
    for (const program of [ovlCommand(), OLD]) {
      other.program = program
      await other.serve()
      expect(refusal(s2.try([...joinWords(s2, other, STORE), "--json"]))).toBe("4 store_differs")
      await other.stop()
      other.program = ovlCommand()
      expect(refusal(other.try(["serve", ...STORE, "--json"]))).toBe("4 store_differs")
      await wipe(other)
    }
  })

  test("the last release joins as a client, but not as a server with the embedded store", async () => {
    c1.program = OLD
    expect(refusal(c1.try([...joinWords(c1, s1), "--json"]))).toBe("4 store_differs")
    await c1.join(s1)
    c1.ovl("network create red --subnet 10.65.10.0/24")
    c1.ovl("run -d --network red --name old")
    s1.ovl("run -d --network red --name new")
    expect(s1.exec("new", "ping -c1 -W2 old")).toContain("1 received")
    await healthy(c1)
    expect(c1.ovl("raft ls -q")).toBe("s1")
  })

  test("an interrupted first start is repeated", async () => {
    await other.serve({ extra: storeAt("/ovl/again") })
    const { id } = other.status().cluster
    await other.stop("SIGKILL")
    rmSync(join(other.dataDir, "node.json"))
    expect(refusal(other.try("serve --json"))).toBe("4 data_foreign")
    await other.serve({ extra: storeAt("/ovl/again") })
    expect(other.status().cluster).toMatchObject({ id, nodes: 1 })
    await wipe(other)
  })

  test("status, doctor, metrics and Consul's paths name the store, and need no quorum", async () => {
    for (const node of [s2, s3]) await node.launch(joinWords(node, s1, STORE))
    await healthy(s1, s2, s3)
    expect(s2.ovl("status")).toMatch(new RegExp(`^store +${URL}$`, "m"))
    expect(s2.try("doctor -v").stdout).toContain(`store ${URL}`)
    expect(s2.ovl("metrics")).toContain('ovl_store_info{kind="etcd"} 1')
    const listed = s2.try("raft ls")
    expect(listed.stdout).toMatch(/^s1 .* leader +alive\ns2 .* follower +alive\ns3 .* follower +alive$/m)
    expect(listed.stderr).toContain("need no quorum")
    const health = JSON.parse((await http(s2, "GET", "/v1/operator/autopilot/health"))!)
    expect(health).toMatchObject({ Healthy: true, FailureTolerance: 2 })
    expect(refusal(s2.try("raft recover --yes --json"))).toBe("4 store_external")
  })

  test("leadership is transferred to a running server only", async () => {
    expect(s2.ovl("raft transfer s3")).toBe("s3")
    expect(raftOf(s3).servers.map(({ state }) => state)).toEqual(["alive", "alive", "alive"])
    const stopped = await s2.stop()
    expect(refusal(s3.try("raft transfer s2 --json")), stopped?.stderr).toBe("4 not_a_voter")
    expect(problemsOf(s3)).toContain("voter_lost")
    expect(refusal(s2.try("raft recover --json"))).toBe("4 store_external")
  })

  test("etcd may get further addresses, but not only new ones", async () => {
    const unused = ETCD_ADDRESS.replace("2379", "2381")
    expect(refusal(s2.try(`join --store etcd://${unused}/ovl/a --json`))).toBe("4 store_differs")
    await s2.resume({ extra: ["--store", `etcd://${unused},${ETCD_ADDRESS}/ovl/a`] })
    await healthy(s2)
  })

  test("a copy of the leader's data directory is refused, and takes nothing from it", async () => {
    const { term } = raftOf(s3)
    cpSync(s3.dataDir, other.dataDir, { recursive: true })
    expect(refusal(other.try("join --json"))).toBe("4 node_running_elsewhere")
    expect(raftOf(s3)).toMatchObject({ leader: "s3", term })
    await wipe(other)
  })

  test("a running leader is removed; it says so, and does not start again", async () => {
    s1.ovl("raft rm s3")
    await reports(s3, "not_member")
    expect(s3.try("kv put a b").status).not.toBe(0)
    await s3.stop()
    expect(refusal(s3.try("join --json"))).toBe("5 not_member")
    await healthy(s1, s2)
    expect(problemsOf(s1)).toEqual(["versions_differ"])
  })

  test("the last running server cannot leave; it removes the dead one, and leaves after another has joined", async () => {
    await s2.stop("SIGKILL")
    await reports(s1, "voter_lost")
    expect(refusal(s1.try("leave --json"))).toBe("4 last_server")
    await succeeds(s1, "node rm s2")
    await wipe(s3)
    await s3.launch(joinWords(s3, s1, STORE))
    await until(() => c1.nodes().some(({ name }) => name === "s3"))
    s1.ovl("leave")
    expect(existsSync(s1.dataDir)).toBe(false)
    await succeeds(c1, "network create blue")
    expect(raftOf(s3).servers.map(({ name }) => name)).toEqual(["s3"])
  })
})
