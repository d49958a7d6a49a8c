import { expect, test } from "bun:test"
import { readFileSync } from "node:fs"
import { join } from "node:path"
import { ROOT } from "../support/environment.ts"
import { EXCEPTIONS, readExceptions, rowFor } from "./exceptions.ts"
import { type Difference, NO_ANSWER } from "./fact.ts"
import { Situation } from "./situation.ts"

const PAGE = readFileSync(join(ROOT, "docs/reference/docker.md"), "utf8")

test("the manual has the row of each exception", () => {
  expect(readExceptions(PAGE)).toEqual(EXCEPTIONS)
})

test.each(EXCEPTIONS.map(({ row }) => row))("no walk starts without the row: %s", (row) => {
  expect(() => readExceptions(PAGE.replace(`| ${row}`, "| something else"))).toThrow(row)
})

test("the row on a local client's address allows another address, but neither silence nor another server", () => {
  const empty = { containers: [], networks: [] }
  const situation = new Situation({ bridge: empty, ovl: empty }, 28, ["start-docker"])
  const rowOf = (subject: string, ovl: string) => {
    const topic = { kind: "published", subject, target: "web", detail: "8001" } as const
    const difference: Difference = { ...topic, bridge: "web saw app@front", ovl }
    return rowFor(difference, situation, EXCEPTIONS)
  }
  expect({
    address: rowOf("app", "web saw app@docker_gwbridge"),
    silence: rowOf("app", NO_ANSWER),
    server: rowOf("app", "db saw app@docker_gwbridge"),
    outside: rowOf("outside", "web saw gateway@docker_gwbridge"),
  }).toEqual({ address: "the address of a client on the same host", silence: null, server: null, outside: null })
})
