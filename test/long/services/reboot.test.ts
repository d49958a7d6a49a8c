/** A host returns within its lease, so the cluster takes seconds to accept its daemon and to free its endpoints. */
import { expect } from "bun:test"
import { type TestNode, withCluster } from "../../support/cluster.ts"
import { NOT_ROOT, testUnless } from "../../support/needs.ts"
import { reboot } from "../../support/reboot.ts"
import { healthBecomes, healthOf } from "../../support/service-health.ts"
import { ServicePeer } from "../../support/service-peer.ts"
import { pace, until } from "../../support/wait.ts"

const VIP = "10.65.10.100"

testUnless(NOT_ROOT)("the unchecked member of a host that has rebooted does not pass again", () =>
  withCluster({ nodes: ["s1", "c1"] }, async ({ nodes }) => {
    const [one, two] = nodes as [TestNode, TestNode]
    one.ovl("network create red --subnet 10.65.10.0/24 --internal")
    await ServicePeer.run(one, "a", "--network red --alias web")
    await ServicePeer.run(two, "b", "--network red --alias web")
    one.ovl(`service create web --network red --port 80:8080 --vip ${VIP} --check none`)
    await until(() => two.machine.try(["grep", "-q", VIP, `${two.dataDir}/catalog.json`]).status === 0)
    await reboot(two)
    await healthBecomes(one, "web", "a passing, b critical")
    let isReady = false
    const started = two.resume().finally(() => {
      isReady = true
    })
    const seen = new Set<string | undefined>()
    for (; !isReady; await pace(50)) seen.add(healthOf(one, "web"))
    await started
    expect([...seen]).not.toContain("a passing, b passing")
    await healthBecomes(one, "web", "a passing")
  }),
)
