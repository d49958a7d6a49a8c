/** A host returns within its lease, so the cluster takes seconds to accept its daemon and to free its endpoints. */
import { expect } from "bun:test"
import { type TestNode, withCluster } from "../../support/cluster.ts"
import { NOT_ROOT, testUnless } from "../../support/needs.ts"
import { reboot } from "../../support/reboot.ts"
import { healthBecomes } from "../../support/service-health.ts"
import { ServicePeer, type Target } from "../../support/service-peer.ts"
import { until } from "../../support/wait.ts"

const WEB: Target = ["10.65.10.100", 80, "tcp"]

testUnless(NOT_ROOT)("the unchecked member of a host that has rebooted gets no connection", () =>
  withCluster({ nodes: ["s1", "c1"] }, async ({ nodes }) => {
    const [one, two] = nodes as [TestNode, TestNode]
    one.ovl("network create red --subnet 10.65.10.0/24 --internal")
    const client = await ServicePeer.run(one, "client", "--network red")
    await ServicePeer.run(one, "a", "--network red --alias web")
    await ServicePeer.run(two, "b", "--network red --alias web")
    one.ovl(`service create web --network red --port 80:8080 --vip ${WEB[0]} --check none`)
    await until(() => two.machine.try(["grep", "-q", WEB[0], `${two.dataDir}/catalog.json`]).status === 0)
    await reboot(two)
    await healthBecomes(one, "web", "a passing, b critical")
    let isReady = false
    const started = two.resume().finally(() => {
      isReady = true
    })
    const answers = new Set<string>()
    while (!isReady) for (const answer of await client.ask(WEB, 2)) answers.add(answer.split(" ")[0]!)
    await started
    expect([...answers]).toEqual(["a"])
  }),
)
