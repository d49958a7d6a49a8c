/** `make test SUITE=rules`: long walks through random rules and members. STEPS changes their length, SEED the walk. */
import { expect, setDefaultTimeout, test } from "bun:test"
import { withCluster } from "../../support/cluster.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { RuleWalk } from "../../support/rule-walk.ts"
import { seededRandom } from "../../support/seed.ts"

setDefaultTimeout(1_800_000)
const STEPS = Number(process.env.STEPS ?? 100)

describeAsRoot("every connection has the fate that a model gives it", () => {
  test.each(["--mtu 1400", "--multicast", "--secure", "--gateway none"])("on a network with %s", (options) =>
    withCluster({ nodes: ["n1", "n2", "n3"] }, async ({ nodes }) => {
      const walk = new RuleWalk(nodes, seededRandom().fork(options), options)
      await walk.run(STEPS, { restarts: 0.5 })
      expect(Math.min(walk.counts.passed, walk.counts.refused)).toBeGreaterThan(STEPS)
    }),
  )
})
