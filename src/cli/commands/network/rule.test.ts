import { expect, mock, test } from "bun:test"
import { OvlError } from "../../../base/errors.ts"
import type { Client } from "../../../client/client.ts"
import { ovl } from "../../testing.ts"
import { line } from "../fixtures.ts"

test.each([
  ["rule add red --from a --from b --to c", "--from: takes only one value"],
  ["rule add red --from a", "--to"],
  ["rule add red --from a --to b --port 80:8080", "malformed"],
  ["network update red --closed-egress --open-egress", "exclude each other"],
  ["network update red --closed --open", "exclude each other"],
  ["network update red", "an option"],
])("%s is refused without a daemon", async (words, why) => {
  const { status, stderr } = await ovl(line(words))
  expect([status, stderr]).toEqual([2, expect.stringContaining(why)])
})

test("the variables of other commands do not become part of a rule", async () => {
  const create = mock(async (_spec: object) => ({ id: "1" }))
  const world = { env: { OVL_PORT: "80", OVL_FROM: "any", OVL_TO: "any" }, client: { "create rules": create } }
  expect((await ovl(line("rule add red"), world)).status).toBe(2)
  await ovl(line("rule add red --from a --to b"), world)
  expect(create.mock.calls).toEqual([[{ network: "red", from: "a", to: "b", ports: [] }]])
})

test.each([
  ["complete", 0, [true, true]],
  ["complete again", 0, [false, true]],
  ["incomplete", 7, [true, false]],
  ["not available", 7, [true, null]],
])("flows -f ends when the record is %s: exit %d", async (_, status, answers) => {
  const left = [...answers]
  const flows = async () => {
    const complete = left.shift()
    if (left.length === 0) process.emit("SIGINT")
    if (complete === null) throw new OvlError("no_daemon", "connection refused")
    return { network: "red", since: "2026-01-01T00:00:00Z", complete, problems: [], flows: [] }
  }
  expect((await ovl(line("flows red -f"), { client: { flows } })).status).toBe(status)
})

function suggestingDaemon(): Client {
  const rules = [{ from: "app", to: "db", ports: [] }]
  const problems = [{ message: "a workload was removed", hint: "ovl rule add red --from job --to db" }]
  const suggestRules = async () => ({ network: "red", since: "2026-01-01T00:00:00Z", complete: true, problems, rules })
  return { of: () => ({ suggestRules }) } as unknown as Client
}

test.each([
  ["rule suggest red --tenant acme", {}],
  ["rule suggest red --egress", { OVL_TENANT: "acme" }],
])("%s with the variables %j prints commands that name the tenant", async (words, env) => {
  const { stdout } = await ovl(line(words), { env, daemon: suggestingDaemon() })
  expect(stdout).toBe("ovl --tenant acme rule add red --from app --to db\n")
})

test("the hints about a tenant's flows name the tenant", async () => {
  const { stderr } = await ovl(line("rule suggest red --tenant acme"), { daemon: suggestingDaemon() })
  expect(stderr).toContain("hint: ovl --tenant acme rule add red --from job --to db")
})
