/** What waits while the service of a workload's labels, by which a rule may select it, is being created. */
import { afterEach, beforeEach, expect, spyOn, test } from "bun:test"
import { OvlError } from "../../src/base/errors.ts"
import { VERSION } from "../../src/base/version.ts"
import { ClientFixture } from "./client-fixture.ts"
import { simulateLatency } from "../support/wait.ts"

let fixture: ClientFixture
beforeEach(async () => {
  fixture = await ClientFixture.start(VERSION)
})
afterEach(() => fixture.close())

/** Runs a member of the service `site` on a closed network, and returns the state at the end of its start. */
async function afterStart() {
  const { agent } = await fixture.client("c1", "192.168.1.52")
  const { replica } = agent.state
  await replica.waitForRevision((await fixture.cluster.createNetwork({ name: "red", closed: true })).revision)
  const labels = { "ovl.service.name": "site", "ovl.service.port": "80" }
  await agent.workloads.manager.run({ networks: ["red"], name: "web", detach: true, labels })
  return {
    hasService: replica.clusterState.find("services", "site") !== undefined,
    isPending: agent.endpoints.pendingRules.has([replica.clusterState.get("endpoints", "web").id]),
  }
}

test("a workload starts only when its service exists", async () => {
  const create = fixture.cluster.createService.bind(fixture.cluster)
  spyOn(fixture.cluster, "createService").mockImplementation((params) =>
    simulateLatency(200).then(() => create(params)),
  )
  expect(await afterStart()).toEqual({ hasService: true, isPending: false })
})

test.each([
  ["records_exhausted", false],
  ["no_leader", true],
] as const)(
  "after %s for its service, the workload starts, and its refusals are provisional: %p",
  async (code, isPending) => {
    spyOn(fixture.cluster, "createService").mockImplementation(() => Promise.reject(new OvlError(code, "not now")))
    expect(await afterStart()).toEqual({ hasService: false, isPending })
  },
)
