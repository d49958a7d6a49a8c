import { expect, test } from "bun:test"
import { ManualClock } from "../base/manual-clock.ts"
import { bunRuntime } from "../linux/runtime/runtime.ts"
import { endpointRecord, NODE_1, NODE_2, RED } from "../overlay/fixture.ts"
import { IDLE_AFTER_MS, IdleRuntime, LOAD_MS, SHRINK_GAIN_MIN_BYTES, SHRINK_HEAP_MAX_BYTES } from "./idle-runtime.ts"

function started() {
  const clock = new ManualClock()
  const state = { loopMs: 0, anonymous: 5 * SHRINK_GAIN_MIN_BYTES, heap: 0, mayPause: true }
  const calls: string[] = []
  const runtime = {
    loopMs: () => state.loopMs,
    anonymousBytes: () => state.anonymous,
    heapBytes: () => state.heap,
    setCompiler: (mode: string) => void calls.push(mode),
    shrink() {
      calls.push("shrink")
      state.loopMs += 2 * LOAD_MS
      state.anonymous = 4 * SHRINK_GAIN_MIN_BYTES
    },
  }
  const idle = new IdleRuntime({ nodeId: NODE_1, runtime, clock, mayPause: () => state.mayPause })
  idle.start()
  /** Advances the clock by `ms`, and returns the calls that the fake runtime has received since the previous `pass`. */
  const pass = (ms: number, loopMsPerSecond = 0) => {
    for (let second = 0; second < ms / 1_000; second++) {
      state.loopMs += loopMsPerSecond
      clock.advance(1_000)
    }
    return calls.splice(0)
  }
  const attachOn = (nodeId: string) => {
    const value = endpointRecord(1, RED, nodeId, "10.65.10.2/24")
    idle.applyBatch({ revision: 1, snapshot: false, changes: [{ type: "endpoint", id: value.id, value }] })
  }
  return { state, pass, attachOn }
}

test("a daemon under load keeps its compiler and its memory, and an idle one shrinks once", () => {
  const { pass } = started()
  expect(pass(3 * IDLE_AFTER_MS, LOAD_MS + 1)).toEqual(["normal"])
  expect(pass(IDLE_AFTER_MS - 1_000, LOAD_MS)).toEqual([])
  expect(pass(10 * IDLE_AFTER_MS, LOAD_MS)).toEqual(["lazy", "shrink"])
  expect(pass(1_000, LOAD_MS + 1)).toEqual(["normal"])
})

test("an attach on this node restores the compiler at once, and one on another node does not", () => {
  const { pass, attachOn } = started()
  pass(2 * IDLE_AFTER_MS)
  attachOn(NODE_2)
  expect(pass(0)).toEqual([])
  attachOn(NODE_1)
  expect(pass(0)).toEqual(["normal"])
})

test.each([
  [SHRINK_GAIN_MIN_BYTES - 1, ["normal", "lazy"]],
  [SHRINK_GAIN_MIN_BYTES, ["normal", "lazy", "shrink"]],
])("work that leaves %i bytes is followed by %p", (bytes, calls) => {
  const { state, pass, attachOn } = started()
  pass(2 * IDLE_AFTER_MS)
  attachOn(NODE_1)
  state.anonymous += bytes
  expect(pass(2 * IDLE_AFTER_MS)).toEqual(calls)
})

test.each([{ heap: SHRINK_HEAP_MAX_BYTES + 1 }, { mayPause: false }])("a daemon with %j is not paused", (fields) => {
  const { state, pass } = started()
  Object.assign(state, fields)
  expect(pass(2 * IDLE_AFTER_MS)).toEqual(["normal", "lazy"])
})

test("a daemon that could not pause when it became idle shrinks once it may", () => {
  const { state, pass } = started()
  state.mayPause = false
  pass(2 * IDLE_AFTER_MS)
  state.mayPause = true
  expect(pass(2 * IDLE_AFTER_MS)).toEqual(["shrink"])
})

test("the runtime reports what its process uses", () => {
  const bytes = 4 * SHRINK_GAIN_MIN_BYTES
  // The growth is measured in a new process, because this one may reuse or release the memory of earlier tests.
  const script = `
    import { bunRuntime } from ${JSON.stringify(import.meta.resolve("../linux/runtime/runtime.ts"))}
    const before = bunRuntime.anonymousBytes()
    globalThis.kept = new Uint8Array(${bytes}).fill(1)
    console.log(String(bunRuntime.anonymousBytes() - before))`
  const { stdout } = Bun.spawnSync([process.execPath, "-e", script], { stderr: "inherit" })
  expect(Number(stdout.toString())).toBeGreaterThan(bytes / 2)
  expect(Math.min(bunRuntime.loopMs(), bunRuntime.heapBytes())).toBeGreaterThan(0)
})
