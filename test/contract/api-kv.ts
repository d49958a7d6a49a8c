/** Shared by the KV suites, whose tests run against a server over TCP and against a client that forwards to one. */
import { afterAll, beforeAll, describe, expect } from "bun:test"
import { type Fixture, openFixture } from "./api-fixture.ts"
import { until } from "../support/wait.ts"

export interface Kv {
  readonly fixture: Fixture
  ask(method: string, path: string, body?: BodyInit, headers?: HeadersInit): Promise<Response>
  /** Status and body in one line. */
  text(method: string, path: string, body?: string): Promise<string>
  entry(key: string): Promise<Record<string, unknown>>
  index(path: string): Promise<number>
  /** Deletes all keys that may be deleted. */
  fresh(): Promise<void>
}

export function onBothRoles(title: string, tests: (kv: Kv) => void): void {
  for (const role of ["server", "client"] as const) {
    describe(`${title}, on a ${role}`, () => {
      let fixture: Fixture
      beforeAll(async () => {
        fixture = await openFixture({ role })
        await fixture.client.create("networks", { name: "red", subnets: [{ subnet: "10.65.10.0/24" }] })
      })
      afterAll(() => fixture.close())

      const ask: Kv["ask"] = (method, path, body, headers) =>
        fetch(`${fixture.url}${path}`, { method, body, headers, redirect: "manual" })
      tests({
        get fixture() {
          return fixture
        },
        ask,
        async text(method, path, body) {
          const answer = await ask(method, path, body)
          return `${answer.status} ${await answer.text()}`
        },
        async entry(key) {
          const [first] = (await (await ask("GET", `/v1/kv/${key}`)).json()) as Record<string, unknown>[]
          return first!
        },
        async index(path) {
          return Number((await ask("GET", path)).headers.get("x-consul-index"))
        },
        async fresh() {
          await ask("DELETE", "/v1/kv/?recurse")
        },
      })
    })
  }
}

/** Resolves when this number of blocking queries is waiting, so that later writes must wake them. */
export async function waitingFor(fixture: Fixture, count = 1): Promise<void> {
  await until(() => fixture.waiters >= count)
}

/** Resolves when no blocking query is waiting, in the API or in the store. */
export async function untilNoWaiters(fixture: Fixture): Promise<void> {
  await until(() => fixture.waiters === 0)
  expect(fixture.storeWaits).toBe(0)
}
