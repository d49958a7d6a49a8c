/** Tests opening a server's store: a new store, one whose first start was interrupted, and one without a Raft log. */
import { expect, test } from "bun:test"
import { silentLog } from "../../base/log.ts"
import { systemClock } from "../../linux/runtime/system-clock.ts"
import { transactionCommand } from "../state/commands.ts"
import { StateMachine } from "../state/state-machine.ts"
import { memoryBackend } from "../tables/memory-backend.ts"
import { Membership } from "./membership.ts"
import { openMember } from "./open.ts"

const ONE = "1".repeat(64)
const TWO = "2".repeat(64)

type Backend = ReturnType<typeof memoryBackend>

function openOn(backend: Backend, nodeId: string, joining: boolean): string {
  const consensus = openMember({ backend, clock: systemClock, log: silentLog, random: () => 0, nodeId }, joining)
  consensus.driver.start()
  consensus.driver.process()
  const { self, role, members } = new Membership(consensus, systemClock).status()
  return `${self.slice(0, 2)} ${role} of ${members.map((member) => member.nodeId.slice(0, 2)).join()}`
}

/** Creates a store that predates the Raft log, and so has only the state machine's rows. */
function withoutLog(): Backend {
  const backend = memoryBackend()
  backend.commitNow((tables) => {
    const machine = new StateMachine(tables)
    const operations = [{ op: "put" as const, key: "a", value: new Uint8Array(1) }]
    machine.apply(transactionCommand({ operations }, 1).command)
    machine.finish()
  })
  return backend
}

test("after an interrupted first start, the node id in the log counts", () => {
  const backend = memoryBackend()
  expect(openOn(backend, ONE, false)).toBe("11 leader of 11")
  expect(openOn(backend, TWO, false)).toBe("11 leader of 11")
  expect(openOn(backend, ONE, true)).toBe("11 leader of 11")
})

test("a joining server with an empty store waits for a leader", () => {
  expect(openOn(memoryBackend(), ONE, true)).toBe("11 outsider of ")
})

test("a store from before there was a log keeps its data", () => {
  expect(openOn(withoutLog(), ONE, true)).toBe("11 leader of 11")
  expect(openOn(withoutLog(), ONE, false)).toBe("11 leader of 11")
})
