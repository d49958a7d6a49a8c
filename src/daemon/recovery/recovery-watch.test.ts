import { expect, test } from "bun:test"
import { silentLog } from "../../base/log.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import type { Recovery } from "../../model/store/recovery.ts"
import type { MetServer } from "../../transport/peer.ts"
import { OTHER_SIDE_SHOWN_MS, RecoveryWatch, type RecoveryWatchOptions } from "./recovery-watch.ts"

const by = (name: string, epoch: number): Recovery => ({ epoch, nodeId: name, name, address: `${name}:8300` })

function server(name: string, recoveryEpoch: number, recoveries: Recovery[], hasLeader?: boolean): MetServer {
  return { identity: { nodeId: name, name, role: "server" }, address: null, recoveryEpoch, recoveries, hasLeader }
}

/** Creates the `RecoveryWatch` of server `s1`. The voters are `s1`, `s2` and `s3`, or only `s1` after a recovery. */
function watchOf(recorded: Recovery[] = [], overrides: Partial<RecoveryWatchOptions> = {}) {
  const clock = new ManualClock()
  const saved: (Recovery | undefined)[] = []
  const watch = new RecoveryWatch({
    self: { nodeId: "s1", recoveryEpoch: recorded.at(-1)?.epoch ?? 0 },
    recorded: () => recorded,
    addressOf: () => null,
    hasNode: () => false,
    isVoter: (id) => (recorded.length > 0 ? ["s1"] : ["s1", "s2", "s3"]).includes(id),
    hasLeader: () => true,
    save: (recovery) => void saved.push(recovery),
    clock,
    log: silentLog,
    ...overrides,
  })
  return { watch, clock, saved, reported: () => watch.problems().map(({ code, level }) => `${level} ${code}`) }
}

test.each([
  ["the recovered voter", server("s2", 1, [by("s2", 1)])],
  ["a server that has joined it since", server("s9", 2, [by("s2", 1), by("s9", 2)])],
  ["a fellow that has stopped", server("s3", 0, [by("s2", 1)])],
  ["a voter that lists no recovery, as after a restore", server("s2", 1, [])],
])("a server stops and saves that when it meets %s", (_, met) => {
  const { watch, saved, reported } = watchOf()
  watch.met(met)
  expect(saved).toMatchObject([{ nodeId: "s2", epoch: 1 }])
  expect(reported()).toEqual(["error server_superseded"])
})

test.each([
  ["a removed server that was recovered", [], server("s8", 1, [by("s8", 1)], true), "warning former_server"],
  ["a former server that has stopped", [by("s1", 1)], server("s2", 0, [by("s1", 1)], false), "warning former_server"],
  ["a former server without a leader", [by("s1", 1)], server("s2", 0, [], false), "warning former_server"],
  [
    "a server that was recovered separately",
    [by("s1", 1)],
    server("s2", 1, [by("s2", 1)], true),
    "error cluster_split",
  ],
  [
    "one that was recovered twice",
    [by("s1", 1)],
    server("s2", 2, [by("s2", 1), by("s2", 2)], true),
    "error cluster_split",
  ],
])("a server reports %s while it calls, and keeps serving", (_, recorded, met, problem) => {
  const { watch, clock, saved, reported } = watchOf(recorded)
  watch.met(met)
  expect({ saved, reported: reported() }).toEqual({ saved: [], reported: [problem] })
  clock.advance(OTHER_SIDE_SHOWN_MS)
  expect(reported()).toEqual([])
})

test("a server does not stop for its own recovery that has failed", () => {
  const { watch } = watchOf()
  watch.met(server("s2", 0, [by("s1", 1)]))
  expect(watch.supersededBy).toBeNull()
})

test("a stop that the disk refuses holds at once, and is saved later", () => {
  const attempts: string[] = []
  const save = () => {
    if (attempts.push("save") === 1) throw new Error("no space left")
  }
  const { watch, clock } = watchOf([], { save })
  watch.met(server("s2", 1, []))
  expect(watch.supersededBy).not.toBeNull()
  clock.advance(60_000)
  expect(attempts).toEqual(["save", "save"])
})

test("a server that serves again is not stopped by the removed server while its own voters are still outdated", () => {
  const { watch, reported } = watchOf()
  const removed = server("s2", 1, [by("s2", 1)], true)
  watch.met(removed)
  watch.resume()
  watch.met(removed)
  expect(reported()).toEqual(["warning former_server"])
  watch.met(server("s3", 1, [by("s3", 1)]))
  expect(watch.supersededBy).toMatchObject({ nodeId: "s3" })
})
