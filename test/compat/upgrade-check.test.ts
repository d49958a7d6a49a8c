/** `ovl install` and the packages refuse an upgrade that would cut a member off, before they replace anything. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { CHECK_UPGRADE } from "../../scripts/packaging/contents.ts"
import { ovlCommand, TestCluster, type TestNode } from "../support/cluster.ts"
import { requireRelease } from "../support/harness.ts"
import { until } from "../support/wait.ts"
import { describeWithRelease } from "./describe-release.ts"
import { LAST_RELEASE } from "./released.ts"

const TOO_OLD = "0.5.0"

describeWithRelease(LAST_RELEASE)(`a cluster of ${LAST_RELEASE} with a member of ${TOO_OLD}`, (path) => {
  let cluster: TestCluster
  let server: TestNode
  let elder: TestNode

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["server", "elder"], start: false })
    server = cluster.node("server")
    elder = cluster.node("elder")
    server.program = [path]
    elder.program = [requireRelease(TOO_OLD)]
    await server.serve()
    await elder.join(server)
  })
  afterAll(() => cluster.close())

  /** Returns the refusals of `ovl install` and of the packages' script on the node. An empty text is no refusal. */
  function refusals({ machine, program }: TestNode) {
    const refusalOf = (words: string[]) => {
      const { status, stderr } = machine.try(words)
      return status === 0 ? "" : stderr
    }
    return {
      install: refusalOf([...ovlCommand(), "install", "serve", "--dry-run"]),
      packages: refusalOf(["env", `program=${program[0]}`, "sh", "-c", CHECK_UPGRADE]),
    }
  }

  test("the only older member may be upgraded", () => {
    expect(refusals(elder)).toEqual({ install: "", packages: "" })
  })

  test("another node may not, also while the older member has failed", async () => {
    await elder.stop()
    await until(() => server.ovl("node ls").includes("failed"), "the older member has failed")
    const refusal = expect.stringMatching(/cannot install .*: elder \(0\.5\.0\)\nhint: .*to 0\.6\.0 first.*all at once/)
    expect(refusals(server)).toEqual({ install: refusal, packages: refusal })
  })

  test("a stopped node may, as in an upgrade of all nodes at once", async () => {
    await server.stop()
    expect(refusals(server)).toEqual({ install: "", packages: "" })
  })
})
