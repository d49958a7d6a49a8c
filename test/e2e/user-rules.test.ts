/** `ovl status` says when the administrator's rules in OVL-USER have vanished. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { existsSync } from "node:fs"
import { join } from "node:path"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { describeAsRoot } from "../support/needs.ts"
import { until } from "../support/wait.ts"

describeAsRoot("rules in OVL-USER", () => {
  let cluster: TestCluster
  let node: TestNode
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1"] })
    node = cluster.node("n1")
    node.ovl("network create red")
    node.ovl("run -d --network red --name admin -p 9000:80 --restart always")
  })
  afterAll(() => cluster.close())

  const loss = () => node.status().problems.find(({ code }) => code === "user_rules_lost")
  const isKnown = () => existsSync(join(node.dataDir, "user-rules.json"))
  const untilRepaired = () =>
    until(() => node.machine.run("iptables -S").includes("-j OVL-USER") && node.status().kernel.inSync)

  async function restrict(): Promise<void> {
    await untilRepaired()
    node.machine.run(
      "iptables -A OVL-USER -o ovl_gwbridge -m conntrack --ctorigdstport 9000 --ctdir ORIGINAL ! -s 192.0.2.0/24 -j DROP",
    )
    await until(isKnown, "the daemon has seen the rule")
  }

  async function expectLoss(): Promise<void> {
    await until(() => loss() !== undefined, "the status reports the loss")
    expect(loss()?.message).toContain("OVL-USER has lost 1 of your IPv4 rules")
    node.machine.sh(/`(.+)`/.exec(loss()!.hint)![1]!)
    expect(loss()).toBeUndefined()
  }

  test("are not missed after the administrator has deleted them", async () => {
    await restrict()
    node.machine.run("iptables -F OVL-USER")
    await until(() => !isKnown(), "the daemon has seen the deletion")
    expect(loss()).toBeUndefined()
  })

  test.each(["nft flush ruleset", "iptables -F", "iptables-save | grep -v 192.0.2.0 | iptables-restore"])(
    "are missed after `%s`, until the hint is followed",
    async (reload) => {
      await restrict()
      node.machine.sh(reload)
      await expectLoss()
    },
  )

  test("are missed after a reboot, until their saved form is loaded", async () => {
    await restrict()
    const saved = node.machine.run("iptables -S OVL-USER 1").trim()
    await cluster.powerOff(node)
    await cluster.powerOn(node)
    await node.serve()
    await until(() => loss() !== undefined, "the status reports the loss")
    await untilRepaired()
    node.machine.run(`iptables ${saved}`)
    await until(() => loss() === undefined, "the warning ends")
  })
})
