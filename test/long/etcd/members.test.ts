/** Members of etcd whose role, settings or version differ from the usual. */
import { expect, test } from "bun:test"
import { writeFileSync } from "node:fs"
import { AUTO_COMPACTION } from "../../../src/store/etcd/errors.ts"
import { claimPrefix, inspectPrefix } from "../../../src/store/etcd/prefix.ts"
import { EtcdServers, hasProblems, write } from "../../contract/store-etcd.ts"
import { EtcdMember, etcdIsAtLeast, NO_ETCD, TestEtcd } from "../../support/etcd.ts"
import { describeUnless } from "../../support/needs.ts"
import { eventually, until, WAIT_TIMEOUT_MS } from "../../support/wait.ts"
import { Relay } from "./relay.ts"

const leaseSeconds = 5

/** As etcd 3.6 sends the gRPC code FailedPrecondition (api/v3rpc/rpctypes/error.go). */
const failedPrecondition = (why: string) => Response.json({ code: 9, message: `etcdserver: ${why}` }, { status: 400 })

const OWN_REFUSALS: [string, () => Response][] = [
  ["is a learner of 3.6", () => failedPrecondition("rpc not supported for learner")],
  ["is not capable yet", () => failedPrecondition("not capable")],
  ["has a reason that ovl does not know", () => failedPrecondition("not today")],
  ["has no JSON gateway", () => new Response("404 page not found\n", { status: 404 })],
]

const answerOf = (endpoints: string[]) =>
  inspectPrefix({ endpoints, prefix: "/ovl" }).then(
    () => "ok",
    ({ code, message, hint }) => `${code}: ${message}; ${hint}`,
  )

describeUnless(NO_ETCD)("a member of etcd", () => {
  test.each(OWN_REFUSALS)("that %s is skipped at the start, and by a leader that writes", async (_, refusal) => {
    await using etcd = await TestEtcd.start()
    await using servers = new EtcdServers(etcd)
    using first = new Relay(etcd.endpoints[0]!)
    using second = new Relay(etcd.endpoints[0]!)
    const endpoints = [first.url, second.url]
    first.fate = refusal
    expect(await answerOf(endpoints)).toBe("ok")
    const a = await servers.start("a", { etcd: { ...servers.etcd, endpoints } })
    first.fate = () => "pass"
    second.fate = refusal
    await write(a, "k")
    await a.store.barrier()
    expect(a.store.status()).toMatchObject({ leader: true, term: 1 })
  })

  test("that is a learner is named as such, in any version", async () => {
    await using etcd = await TestEtcd.start()
    const learner = new EtcdMember("learner", `${etcd.dir}/learner`, { address: "127.0.0.1" }, "http")
    const added = await etcd.ctl(`member add learner --learner --peer-urls ${learner.peerUrl}`)
    const cluster = /ETCD_INITIAL_CLUSTER="(.*)"/.exec(added)![1]
    learner.flags = [`--initial-cluster=${cluster}`, "--initial-cluster-state=existing"]
    etcd.members.push(learner)
    learner.start()
    const isNamed = /^etcd_unreachable: .*learner; --store needs the address of a voting etcd member/
    await eventually("it answers", async () => isNamed.test(await answerOf([learner.clientUrl])), WAIT_TIMEOUT_MS)
    expect(await answerOf(etcd.endpoints.toReversed())).toBe("ok")
    using mock = new Relay(learner.clientUrl)
    mock.fate = OWN_REFUSALS[0]![1]
    expect(await answerOf([mock.url])).toMatch(isNamed)
  })

  test("that has a configuration file works with the keys that the hints name", async () => {
    await using etcd = await TestEtcd.start()
    const member = etcd.members[0]!
    const restartWith = async (keys: string[]) => {
      const { name, dataDir, clientUrl, peerUrl } = member
      const own = [`name: ${name}`, `data-dir: ${dataDir}`, `listen-peer-urls: ${peerUrl}`]
      const urls = [`listen-client-urls: ${clientUrl}`, `advertise-client-urls: ${clientUrl}`]
      writeFileSync(`${etcd.dir}/etcd.yaml`, [...own, ...urls, ...keys].join("\n"))
      await member.kill()
      member.flags = [`--config-file=${etcd.dir}/etcd.yaml`, "--enable-grpc-gateway=true"]
      member.start()
      await etcd.healthy()
    }
    const keysIn = (hint: string) => Array.from(hint.matchAll(/`([\w-]+: \w+)`/g), ([, key]) => key!)
    await restartWith(etcdIsAtLeast("3.5.0") ? ["enable-grpc-gateway: false"] : [])
    const refusal = await answerOf(etcd.endpoints)
    expect(refusal).toStartWith("etcd_refused")
    await restartWith([...keysIn(refusal), ...keysIn(AUTO_COMPACTION)])
    expect(await answerOf(etcd.endpoints)).toBe("ok")
  })

  test("that grants a longer lease keeps its leader for that time, and a restore names it", async () => {
    await using etcd = await TestEtcd.start({ flags: ["--election-timeout=8000", "--heartbeat-interval=100"] })
    await using servers = new EtcdServers(etcd)
    using relay = new Relay(etcd.endpoints[0]!)
    const a = await servers.start("a", { leaseSeconds: 2, etcd: { ...servers.etcd, endpoints: [relay.url] } })
    await expect(claimPrefix(servers.etcd, servers.clusterId, "replace")).rejects.toMatchObject({
      code: "cluster_running",
      hint: expect.stringContaining("wait 12 s"),
    })
    // There are ten renewals in the time that ovl has asked for.
    let refused = 0
    relay.fate = (path) => (path === "/v3/lease/keepalive" && refused++ < 15 ? "refuse" : "pass")
    await until(() => refused > 15 || a.store.status().term > 1, "renewals pass again")
    expect(a.store.status()).toMatchObject({ leader: true, term: 1 })
  })

  test("that lets only root compact is reported by every server, long before a compaction is due", async () => {
    const isRestricted = etcdIsAtLeast("3.5.28")
    await using etcd = await TestEtcd.start({ auth: isRestricted })
    await using servers = new EtcdServers(etcd)
    // For an older etcd, the relay gives the later one's answer.
    using relay = new Relay(etcd.endpoints[0]!)
    const denied = () => Response.json({ code: 7, message: "etcdserver: permission denied" }, { status: 403 })
    relay.fate = (path) => (path === "/v3/kv/compaction" ? denied() : "pass")
    const endpoints = isRestricted ? etcd.endpoints : [relay.url]
    const options = { leaseSeconds, compactAfterMs: 3_600_000, etcd: { ...servers.etcd, endpoints } }
    for (const server of [await servers.start("a", options), await servers.start("b", options)]) {
      await hasProblems(server, ["etcd_not_compacted"])
      expect(server.problems().at(-1)!.hint).toContain("remove --store-compact, and start etcd with")
    }
  })

  test("that allows a compaction loses no history before one is due", async () => {
    await using etcd = await TestEtcd.start()
    await using servers = new EtcdServers(etcd)
    const a = await servers.start("a", { leaseSeconds, compactAfterMs: 3_600_000 })
    await until(() => a.measures().length > 0, "it has checked etcd's space")
    await hasProblems(a, [])
    expect(await etcd.ctl("get --rev 1 none")).toBe("")
  })

  test("with authentication that fills up is not advised to be compacted by ovl", async () => {
    await using etcd = await TestEtcd.start({ auth: true, flags: ["--quota-backend-bytes=4194304"] })
    await using servers = new EtcdServers(etcd)
    const a = await servers.start("a", { leaseSeconds })
    for (let i = 0; i < 12; i++) await write(a, "k", `${i}`.padEnd(100_000))
    await hasProblems(a, ["etcd_not_compacted"])
    expect(a.problems().at(-1)!.hint).toBe(AUTO_COMPACTION)
  })
})
