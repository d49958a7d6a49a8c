import { expect, test } from "bun:test"
import { OvlError } from "../base/errors.ts"
import { VERSION } from "../base/version.ts"
import { ovl } from "./testing.ts"

test.each([
  ["path_unknown", "POST /api/v1/workloads: no such path"],
  ["request_invalid", 'request refused: unknown field: "restart"'],
] as const)("%s names the daemon's version if it differs", async (code, message) => {
  const run = () => Promise.reject(OvlError.received({ code, message, kind: "usage", hint: "original" }))
  const refusal = async (version: string) =>
    (await ovl(["run", "-d", "--network", "red"], { client: { run, status: () => ({ node: { version } }) } })).stderr
  expect(await refusal("0.1.0")).toContain("hint: the daemon runs ovl 0.1.0")
  expect(await refusal(VERSION)).toContain("hint: original")
})
