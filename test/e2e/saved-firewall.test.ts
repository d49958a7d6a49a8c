/** An operator saves the host's whole firewall while ovl's rules are in it, and loads that file at the next boot. */
import { expect, test } from "bun:test"
import { join } from "node:path"
import { savedRulesetFindings } from "../../src/doctor/checks/saved-ruleset.ts"
import { type TestNode, withCluster } from "../support/cluster.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../support/needs.ts"
import { answering, inNamespace, NAS, Outside, serverCommand, startServer } from "../support/outside.ts"
import { until } from "../support/wait.ts"

const FEATURES = [
  "network create red --subnet 10.70.0.0/24 --subnet fd00:70::/64 --closed-egress --flows",
  "network create blue --subnet 10.71.0.0/24 --subnet fd00:71::/64",
  "network create vault --secure",
  `rule add red --from app --to ${NAS} --port 80`,
  "rule add red --from app --to dns:example.test --port 443",
  "run -d --restart always --network red --name app -p 127.0.0.1:81:80 -p 6000-6300:1000-1300/udp",
  "run -d --restart always --network vault --name safe",
  "service create one --network blue --select web --port 80 --check none -p 8090:80 --affinity client",
  "service create many --network blue --select web --port 100-104 --check none -p 7600-7604:100-104",
  "service create safe-port --network vault --select safe --port 80 --check none -p 8091:80 --publish-from 10.1.0.0/16",
  "attach --network vault --host --expose 443",
  "route add --network blue --to 192.168.7.0/24 --node one",
]

const WAYS = {
  "nft list ruleset": { save: "echo flush ruleset; nft list ruleset", load: "nft -f" },
  "iptables-save": { save: "iptables-save", load: "iptables-restore" },
}

async function useFeatures(node: TestNode): Promise<void> {
  await node.serve()
  for (const line of FEATURES) node.ovl(line)
  node.ovl([..."run -d --restart always --network blue --name web -p 8080:80 --".split(" "), ...serverCommand()])
}

describeUnless(NOT_ROOT, notInstalled("nft", "python3"))("a saved firewall", () => {
  test.each(Object.entries(WAYS))("of `%s` loads at a boot, and ovl works on it", (_, { save, load }) =>
    withCluster({ nodes: ["one"], start: false }, async (cluster) => {
      const outside = await Outside.start(cluster)
      const node = cluster.node("one")
      const file = join(cluster.scratch, "saved")
      node.machine.sh("iptables -A INPUT -p tcp --dport 5432 -j DROP; sysctl -q net.bridge.bridge-nf-call-ip6tables=1")
      await useFeatures(node)
      node.machine.sh(`(${save}) >${file}`)
      await cluster.powerOff(node)
      await cluster.powerOn(node)
      expect(node.machine.try(`${load} ${file}`)).toMatchObject({ status: 0 })
      expect(node.machine.run("nft list ruleset")).toContain("dport 5432")

      await node.resume()
      await startServer(node)
      const ports = [8080, 8090].map((port) => `${node.address}:${port}`)
      await until(() => answering(outside, ports).length === ports.length, "the published ports answer")
      const app = inNamespace(node, "/run/netns/ovl-app")
      await until(() => answering(app, [`${NAS}:80`]).length > 0, "the allowed address answers")
      expect(answering(app, [], ["172.18.0.1:80", `${NAS}:443`])).toEqual([])
      expect(node.status().kernel.inSync).toBe(true)
    }),
  )

  test("loads at a restart of nftables.service after the hint of `ovl doctor`", () =>
    withCluster({ nodes: ["one"] }, async (cluster) => {
      const node = cluster.node("one")
      const file = join(cluster.scratch, "saved")
      node.machine.run([
        "nft",
        "table inet own { chain c { type filter hook input priority 0; tcp dport 5432 drop; }; }",
      ])
      node.ovl("network create red --closed-egress")
      node.ovl("run -d --network red --name app -p 8080:80")
      node.machine.sh(`(${WAYS["nft list ruleset"].save}) >${file}`)
      await node.stop()
      const restart = () => {
        node.machine.try(["sh", "-c", `nft flush ruleset; nft -f ${file}`])
        return node.machine.run("nft list ruleset").includes("dport 5432") ? "loaded" : "lost"
      }
      const before = restart()
      for (const { hint } of savedRulesetFindings(file)) node.machine.sh(hint!)
      expect({ before, after: restart(), findings: savedRulesetFindings(file) }).toEqual({
        before: "lost",
        after: "loaded",
        findings: [],
      })
    }))
})
