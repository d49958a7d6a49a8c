/** `ovl trace` and `ovl ping` explain what closed egress refuses, from any node, and print a rule that works. */
import { afterAll, afterEach, beforeAll, expect, test } from "bun:test"
import type { TraceView } from "../../src/model/diagnostics/trace.ts"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../support/needs.ts"
import { API, NAS, NAS6, Outside } from "../support/outside.ts"

describeUnless(NOT_ROOT, notInstalled("python3"))("a workload of another node with closed egress", () => {
  let cluster: TestCluster
  let asker: TestNode
  let outside: Outside

  const trace = (line: string): TraceView => JSON.parse(asker.try(`trace app ${line} --json`).stdout)

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"], start: false })
    outside = await Outside.start(cluster)
    asker = cluster.node("n1")
    await asker.serve()
    await cluster.node("n2").join(asker)
    asker.ovl("network create red --subnet 10.66.0.0/24 --subnet fd00:66::/64 --closed-egress")
    cluster.node("n2").ovl("run -d --network red --name app")
  }, 120_000)
  afterEach(() => {
    const ids = asker.ovl("rule ls -q").split("\n").filter(Boolean)
    if (ids.length > 0) asker.ovl(`rule rm ${ids.join(" ")}`)
  })
  afterAll(() => cluster.close())

  test.each([
    [API, null, "firewall", API],
    ["WWW.example.test.", null, "dns", "dns:www.example.test"],
    ["dns:api.example.test", "dns:api.example.test --port 80", "firewall", "dns:api.example.test"],
    ["dns:nas6.example.test", "net:outside", "firewall", NAS6],
  ])(
    "a trace to %s with a rule to %j ends at %s, and its rule to %s mends it",
    (to, present, at, missing) => {
      if (present) asker.ovl(`rule add red --from app --to ${present}`)
      const command = `rule add red --from app --to ${missing} --port 443/tcp`
      expect(trace(`${to} --port 443`).hops.at(-1)).toMatchObject({ at, code: "rule_missing", hint: `ovl ${command}` })
      const id = asker.ovl(command).trim()
      expect(trace(`${to} --port 443`).hops.find((hop) => hop.at === "firewall")?.detail).toContain(`rule ${id} allows`)
    },
    60_000,
  )

  test.each([NAS, "dns:other.example.test"])(
    "a ping to %s prints the rule that lets it pass",
    (to) => {
      const command = `rule add red --from app --to ${to} --port icmp`
      expect(asker.try(`ping -c 1 app ${to}`)).toMatchObject({ status: 1, stderr: expect.stringContaining(command) })
      const id = asker.ovl(command).trim()
      expect(asker.ovl(`ping -c 1 app ${to}`)).toContain(`rule ${id} allows`)
    },
    60_000,
  )

  test("a trace to a service's port on the workload's own node blames the rule, and not the service", () => {
    asker.ovl("service create web --network red --select app --check none --port 80 -p 8080:80")
    expect(trace(`${cluster.node("n2").address} --port 8080`).hops.at(-1)?.code).toBe("rule_missing")
  }, 60_000)

  test("only an allowed name reaches the resolver, and no rule is blamed if it does not exist", () => {
    asker.ovl("rule add red --from app --to dns:absent.test")
    const statuses = ["secret.test", "absent.test"].map((name) => asker.try(`trace app ${name}`).status)
    const asked = outside.askedNames().filter((name) => /secret|absent/.test(name))
    expect({ statuses, asked }).toEqual({ statuses: [1, 3], asked: ["absent.test"] })
  }, 60_000)
})
