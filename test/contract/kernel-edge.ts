/** The contract of `EdgeDriver`. */
import { expect, test } from "bun:test"
import type { EdgeDriver, Kernel } from "../../src/kernel/kernel.ts"
import { EGRESS_BRIDGE_NAME } from "../../src/model/kernel/dataplane.ts"
import {
  type EdgeClient,
  type EdgeState,
  LEARNT_LIFETIME_MS,
  type LearntAddress,
  NO_EDGE_HOST,
} from "../../src/model/kernel/edge.ts"

const HOUR_MS = 3_600_000
export const API = { selector: "dns:api.test", address: "203.0.113.80" }
const API6 = { ...API, address: "2001:db8::80" }
const FILES = { selector: "dns:*.files.test", address: "203.0.113.81" }
export const NOTHING = () => []

/** A closed workload with a rule for the selector of each of `allowed`. */
export function clientAt(addresses: string, ...allowed: LearntAddress[]): EdgeClient {
  return {
    sources: addresses.split(" ").map((address) => ({ bridge: EGRESS_BRIDGE_NAME, address })),
    rules: allowed.map(({ selector }) => ({ group: "red", to: { kind: "name", selector, except: [] }, ports: [] })),
  }
}

export function stateOf<C extends EdgeClient | null>(
  clients: Record<string, C>,
  host: Partial<EdgeState["host"]> = {},
) {
  return { host: { ...NO_EDGE_HOST, ...host }, clients: new Map(Object.entries(clients)) }
}

export function edgeContract(kernelOf: () => Kernel): void {
  const APP = clientAt("172.18.0.2 fd00::2", API, FILES)
  const learntBy = (id: string) => [API, API6, FILES].filter((each) => kernelOf().edge.leftMs(id, each) > 0)

  /** Two workloads have the same rules, and `app` has learnt all addresses. */
  function start(): EdgeDriver {
    const { edge } = kernelOf()
    edge.ensure(stateOf({ app: APP, idle: clientAt("172.18.0.3", API, FILES) }), NOTHING, false)
    edge.learn("app", [API, API6, FILES])
    return edge
  }

  test("a workload learns only for its own selectors and families", () => {
    const edge = start()
    edge.change(stateOf({ idle: clientAt("172.18.0.3", API) }), NOTHING)
    edge.learn("idle", [API6, FILES])
    expect({ app: learntBy("app"), idle: learntBy("idle") }).toEqual({ app: [API, API6, FILES], idle: [] })
  })

  test("selectors whose FNV-1a hashes collide share no address", () => {
    const first = { ...API, selector: "dns:dencblx.test" }
    const second = { ...API, selector: "dns:5bqxijg.test" }
    const edge = start()
    edge.change(stateOf({ app: clientAt("172.18.0.2", first, second) }), () => [first])
    expect([first, second].filter((each) => edge.leftMs("app", each) > 0)).toEqual([first])
  })

  test("learning an address again sets its lifetime", () => {
    const edge = start()
    edge.learn("app", [{ ...API, leftMs: HOUR_MS }])
    expect(edge.leftMs("app", API)).toBeWithin(1, HOUR_MS + 1)
    edge.learn("app", [API])
    expect(edge.leftMs("app", API)).toBeGreaterThan(LEARNT_LIFETIME_MS - HOUR_MS)
  })

  test("an address can be forgotten even if the kernel lacks it", () => {
    const edge = start()
    edge.forget("app", [API])
    edge.forget("app", [API, FILES])
    expect(learntBy("app")).toEqual([API6])
  })

  test("a rule that is removed and added again has lost its addresses, and no others", () => {
    const edge = start()
    edge.change(stateOf({ app: clientAt("172.18.0.2 fd00::2", FILES) }), NOTHING)
    edge.change(stateOf({ app: APP }), NOTHING)
    expect(learntBy("app")).toEqual([FILES])
  })

  test("the next owner of a source has only its own answers", () => {
    start().change(stateOf({ next: APP, app: null }), (id) => (id === "next" ? [FILES] : []))
    expect(learntBy("next")).toEqual([FILES])
  })

  test("a new source gets the workload's answers", () => {
    const edge = start()
    edge.change(stateOf({ app: clientAt("172.18.0.9", API) }), () => [API])
    expect(learntBy("app")).toEqual([API])
    expect(edge.installedAddresses().sort()).toEqual(["172.18.0.3", "172.18.0.9"])
  })

  test("a write of the whole state keeps the addresses whose source and selector stay", () => {
    const edge = start()
    edge.ensure(stateOf({ restarted: clientAt("172.18.0.2 fd00::2", API) }), NOTHING, false)
    edge.change(stateOf({ restarted: APP }), NOTHING)
    expect(learntBy("restarted")).toEqual([API, API6])
  })

  test("installed workloads stay on request", () => {
    const edge = start()
    expect(edge.ensure(stateOf({ app: APP }, { onLink: ["2001:db8:1::/64"] }), NOTHING, true)).toBeFalse()
    expect(edge.ensure(stateOf({}), NOTHING, true)).toBeFalse()
    expect(edge.installedAddresses()).toContain("172.18.0.3")
  })

  test("a purge removes the table", () => {
    const edge = start()
    kernelOf().purge()
    expect(edge.difference()).toBeNull()
  })
}
