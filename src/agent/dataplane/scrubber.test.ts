import { expect, test } from "bun:test"
import { ManualClock } from "../../base/manual-clock.ts"
import { type Comparison, ENDPOINTS_PER_SCRUB, ROWS_PER_SCRUB, Scrubber } from "./scrubber.ts"

function scrubberOf({ host = [] as Comparison[], endpoints = [] as string[], peers = {} as Record<string, number> }) {
  const clock = new ManualClock()
  let compared: string[] = []
  const matches = (id: string) => compared.push(id) > 0
  const scrubber = new Scrubber({
    clock,
    host,
    networks: { ids: () => Object.keys(peers), has: (id) => id in peers, peerCount: (id) => peers[id] ?? 0, matches },
    endpoints: { ids: () => endpoints, has: (id) => endpoints.includes(id), matches },
  })
  return () => {
    compared = []
    const results: boolean[] = []
    scrubber.start((result) => results.push(result.matches))
    clock.advance(1_000)
    return { compared: compared.sort(), results }
  }
}

test("a small node is compared whole each time", () => {
  const scrub = scrubberOf({ endpoints: ["a", "b"], peers: { green: 0, red: 10 } })
  for (let round = 0; round < 3; round++)
    expect(scrub()).toEqual({ compared: ["a", "b", "green", "red"], results: [true] })
})

test("of many endpoints each has its turn, also while others are added", () => {
  const endpoints = Array.from({ length: 50 * ENDPOINTS_PER_SCRUB }, (_, n) => `e${n}`)
  const expected = endpoints.toSorted()
  const scrub = scrubberOf({ endpoints })
  const all: string[] = []
  for (let round = 0; round < 50; round++) {
    const { compared } = scrub()
    expect(compared).toHaveLength(ENDPOINTS_PER_SCRUB)
    all.push(...compared)
    endpoints.push(`new${round}`)
  }
  expect(all.sort()).toEqual(expected)
})

test("removed objects do not delay the turn of the others", () => {
  const peers = Object.fromEntries(Array.from({ length: 20 }, (_, n) => [`net${n}`, 0]))
  const scrub = scrubberOf({ peers })
  expect(scrub().compared).not.toContain("net0")
  for (let n = 1; n < 20; n++) delete peers[`net${n}`]
  expect(scrub().compared).toEqual(["net0"])
})

test("a large network is compared as rarely as its size demands", () => {
  const scrub = scrubberOf({ peers: { large: 20 * ROWS_PER_SCRUB } })
  expect(Array.from({ length: 100 }, () => scrub().compared).flat()).toHaveLength(5)
})

test("a difference or an error ends the scrub", () => {
  const fail = () => {
    throw new Error("refused")
  }
  for (const comparison of [() => false, fail])
    expect(scrubberOf({ host: [comparison], endpoints: ["a"] })()).toEqual({ compared: [], results: [false] })
})

test("other work runs between slow comparisons, and may cancel the rest", () => {
  const timers = new ManualClock()
  let count = 0
  const clock = { now: () => 0, monotonic: () => count * 5, after: timers.after.bind(timers) }
  const none = { ids: () => [], has: () => true, matches: () => true, peerCount: () => 0 }
  const slow = () => ++count > 0
  const cancel = new Scrubber({ clock, host: [slow, slow, slow], networks: none, endpoints: none }).start(() => {})
  timers.advance(1)
  cancel()
  timers.advance(1_000)
  expect(count).toBe(2)
})
