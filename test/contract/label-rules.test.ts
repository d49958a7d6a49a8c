/** The warnings of `ovl run` about labels whose rules are not in force. */
import { afterEach, beforeEach, expect, spyOn, test } from "bun:test"
import { OvlError } from "../../src/base/errors.ts"
import { VERSION } from "../../src/base/version.ts"
import { ClientFixture } from "./client-fixture.ts"

let fixture: ClientFixture
beforeEach(async () => {
  fixture = await ClientFixture.start(VERSION)
})
afterEach(() => fixture.close())

async function warningsOfRun(labelRules: boolean): Promise<string[]> {
  const { agent } = await fixture.client("c1", "192.168.1.52")
  const { revision } = await fixture.cluster.createNetwork({ name: "red", closed: true, labelRules })
  await agent.state.replica.waitForRevision(revision)
  const labels = { "ovl.rule.out.to": "db" }
  const { problems = [] } = await agent.workloads.manager.run({ networks: ["red"], name: "web", detach: true, labels })
  return problems.filter(({ code }) => code === "rule_labels_ignored").map(({ message }) => message)
}

test("rules that were added cause no warning", async () => {
  expect(await warningsOfRun(true)).toEqual([])
})

test("the cluster's refusal of the rules is named", async () => {
  const refuse = () => Promise.reject(new OvlError("records_exhausted", "too many rules"))
  spyOn(fixture.cluster, "addLabelRules").mockImplementation(refuse)
  expect(await warningsOfRun(true)).toEqual(["labels ovl.rule.* of web are not applied: too many rules"])
})

test("a network that ignores labels is named", async () => {
  expect(await warningsOfRun(false)).toEqual([expect.stringContaining("network red does not allow rules from labels")])
})

test("a rule to an outside name is named while egress is open", async () => {
  const { agent } = await fixture.client("c1", "192.168.1.52")
  const { revision } = await fixture.cluster.createNetwork({ name: "red", closed: true, labelRules: true })
  await agent.state.replica.waitForRevision(revision)
  const codesOf = async (name: string, to: string) => {
    const spec = { networks: ["red"], name, detach: true, labels: { "ovl.rule.out.to": to } }
    return (await agent.workloads.manager.run(spec)).problems?.map(({ code }) => code) ?? []
  }
  expect({ inside: await codesOf("web", "db"), outside: await codesOf("job", "dns:example.com") }).toEqual({
    inside: [],
    outside: ["label_protects_nothing"],
  })
})
