/** `make test SUITE=limits`: the most rules of a network and of a cluster, each with the most ranges, in both families. */
// Runs alone: it prints how long names take
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { type Client, createClient } from "../../../src/client/client.ts"
import type { KernelView } from "../../../src/model/kernel/kernel-view.ts"
import { NETWORK_RULES_MAX, RULE_PORTS_MAX, RULES_MAX } from "../../../src/model/rules/settings.ts"
import { Bystanders } from "../../support/bystanders.ts"
import { TestCluster, type TestNode } from "../../support/cluster.ts"
import { inNetns } from "../../support/kernel-view.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { ServicePeer, targetsOf } from "../../support/service-peer.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(800_000)
const PATIENCE_MS = 300_000
const RULES_PER_FILE = 1_000
const NETWORKS = Array.from({ length: RULES_MAX / NETWORK_RULES_MAX }, (_, at) => `net${at}`)
// In the last range of the first rule, and in the gap before it.
const ALLOWED = 1_632
const REFUSED = 1_625

/** No two rules have the same ranges. */
function rangesOf(rule: number, count = RULE_PORTS_MAX): string[] {
  return Array.from({ length: count }, (_, at) => `${1_000 + rule + 10 * at}-${1_003 + rule + 10 * at}`)
}

describeAsRoot("the most rules", () => {
  let cluster: TestCluster
  let server: TestNode
  let client: TestNode
  let api: Client
  let bystanders: Bystanders
  let asker: ServicePeer
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["server", "client"] })
    ;[server, client] = cluster.nodes as [TestNode, TestNode]
    api = createClient({ socket: server.machine.file("/run/ovl/ovl.sock") })
    bystanders = Bystanders.start(cluster.nodes)
  })
  afterAll(() => cluster.close())

  const ovl = (node: TestNode, line: string, input?: string) => node.ovl(line, { timeoutMs: PATIENCE_MS, input })

  function applyRules(network: number, first: number): void {
    const rules = Array.from({ length: RULES_PER_FILE }, (_, at) => first + at).map((n) => {
      return { from: `from${n}`, to: `to${n}`, port: rangesOf(n) }
    })
    const settings = { subnet: [`10.70.${network}.0/24`, `fd00:70:${network}::/64`], closed: true, rules }
    ovl(server, "apply --quiet -", JSON.stringify({ networks: { [NETWORKS[network]!]: settings } }))
  }

  const addresses = ["10.70.0.9", "fd00:70::9"]
  const byTcp = (port: number) => targetsOf(addresses, port).filter(([, , protocol]) => protocol === "tcp")
  const answersAt = async (port: number) => (await Array.fromAsync(byTcp(port), (to) => asker.ask(to))).flat()
  const reached = Array(2).fill(expect.stringMatching(/^to0 /))

  async function expectEnforced(): Promise<void> {
    expect(await answersAt(ALLOWED)).toEqual(reached)
    expect(await asker.briefly(() => answersAt(REFUSED))).toEqual(["timeout", "timeout"])
  }

  test("they are added while the network has members, and a node gets its first member", async () => {
    await bystanders.during("first file", () => applyRules(0, 0))
    await bystanders.during("first attach", () =>
      ovl(server, `run -d --name to0 --network net0 --ip ${addresses[0]} --ip6 ${addresses[1]}`),
    )
    await ServicePeer.start(server, "ovl-to0", "to0", [ALLOWED, REFUSED])
    await bystanders.during("second file, with a member", () => applyRules(0, RULES_PER_FILE))
    expect(server.try("rule add net0 --from one --to more").stderr).toContain(`${NETWORK_RULES_MAX} rules`)
    await bystanders.during("files of the other networks", () => {
      for (let network = 1; network < NETWORKS.length; network++)
        for (let first = 0; first < NETWORK_RULES_MAX; first += RULES_PER_FILE) applyRules(network, first)
    })
    const all = NETWORKS.map((name) => `--network ${name}`).join(" ")
    await bystanders.during("first attach to all", () => ovl(client, `run -d --name from0 ${all}`))
    asker = await ServicePeer.start(client, "ovl-from0", "from0", [])
    await expectEnforced()
  })

  test("one more rule or range is refused", async () => {
    server.ovl("network create other")
    const ports = rangesOf(0, RULE_PORTS_MAX + 1).map((range) => `--port ${range}`)
    const errors = await bystanders.during("refusals", () =>
      ["", ports.join(" ")].map((more) => client.try(`rule add other --from a --to b ${more}`).stderr),
    )
    expect(errors).toEqual(
      [`${RULES_MAX} rules`, `${RULE_PORTS_MAX} ports`].map((text) => expect.stringContaining(text)),
    )
  })

  test("they are listed, exported and compared", async () => {
    await bystanders.during("listing", () => expect(ovl(client, "rule ls -q").split("\n")).toHaveLength(RULES_MAX))
    await bystanders.during("export", () => expect(ovl(server, "export")).toContain("from1999"))
    await bystanders.during("ping", () => expect(client.try("ping -c1 from0 to0").stderr).toContain("no rule allows"))
    await bystanders.during("comparison", () => {
      // Any transaction of another program makes the next comparison read the table.
      inNetns(client, client.hidden("net0"), "nft add table ip other")
      const [{ kernel }] = JSON.parse(ovl(client, "network inspect net0 --kernel --json")) as [{ kernel: KernelView }]
      expect(kernel.inSync).toBe(true)
    })
  })

  test("opening and closing keep an allowed connection", async () => {
    const exchange = await asker.open(byTcp(ALLOWED))
    await bystanders.during("opening", () => ovl(server, "network update net0 --open"))
    expect(await answersAt(REFUSED)).toEqual(reached)
    await bystanders.during("closing", () => ovl(server, "network update net0 --closed"))
    expect(await exchange()).toEqual(["to0", "to0"])
    await expectEnforced()
  })

  test("deleted tables are repaired, and a scrub finds nothing afterwards", async () => {
    await bystanders.during("repair", async () => {
      const { repairs } = client.status().kernel
      for (const name of NETWORKS) inNetns(client, client.hidden(name), "nft delete table inet ovl_rules")
      await until(() => client.status().kernel.repairs === repairs + NETWORKS.length, "repairs", PATIENCE_MS)
    })
    await expectEnforced()
    await bystanders.during("scrub", () => bystanders.awaitScrub(client))
  })

  test("restarts keep an allowed connection", async () => {
    const exchange = await asker.open(byTcp(ALLOWED))
    const restart = async (node: TestNode, start: () => Promise<void>) => {
      await bystanders.restart(node, start)
      ovl(node, "network inspect net0 --kernel")
      expect(node.status().kernel.repairs).toBe(0)
    }
    await bystanders.during("restart of the client", () => restart(client, () => client.resume()))
    await bystanders.during("restart of the server", () => restart(server, () => server.serve()))
    expect(await exchange()).toEqual(["to0", "to0"])
    await expectEnforced()
  })

  test("a removed rule ends its connection, and the networks are removed", async () => {
    const exchange = await asker.open(byTcp(ALLOWED))
    await bystanders.during("removing a rule", async () => {
      const rules = await api.list("rules", { network: "net0" })
      ovl(server, `rule rm ${rules.find(({ from }) => from === "from0")!.id}`)
    })
    expect(await exchange()).toEqual(["ECONNRESET", "ECONNRESET"])
    await bystanders.during("removing the networks", () => ovl(server, `network rm --force ${NETWORKS.join(" ")}`))
    expect(await api.list("rules")).toEqual([])
  })
})
