/** The full length of the last test of `e2e/cni-runtimes.test.ts`. */
import { test } from "bun:test"
import { withCluster } from "../support/cluster.ts"
import { expectNoLeaks } from "../support/killed-adds.ts"
import { describeAsRoot } from "../support/needs.ts"

describeAsRoot("a CNI runtime that never calls DEL", () => {
  test(
    "1,000 adds that are killed at random and a reboot leave nothing",
    () => withCluster({ nodes: ["n1", "n2"] }, (cluster) => expectNoLeaks(cluster.node("n2"), 1_000)),
    900_000,
  )
})
