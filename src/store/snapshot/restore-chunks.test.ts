import { expect, test } from "bun:test"
import { OvlError } from "../../base/errors.ts"
import { systemClock } from "../../linux/runtime/system-clock.ts"
import type { AppliedCommand } from "../state/applied-command.ts"
import type { ValidatedCommand } from "../state/commands.ts"
import { StateMachine } from "../state/state-machine.ts"
import { memoryBackend } from "../tables/memory-backend.ts"
import { proposeRestore } from "./restore-chunks.ts"
import { checkSnapshot } from "./check.ts"
import { exportChunks } from "./export.ts"
import { memoryTables } from "../tables/tables.ts"
import { Views } from "../state/views.ts"

const scope = { areas: ["a/"] }

/**
 * Restores a snapshot of three pieces into an empty state. `meddle` is called with the number of each proposal, and may
 * return an error that fails the proposal before the state machine gets it.
 */
async function restore(meddle: (count: number, machine: StateMachine) => OvlError | undefined) {
  const source = memoryTables()
  const from = new StateMachine(source)
  for (let i = 0; i < 6; i++) {
    const put = { op: "put" as const, key: `a/${i}`, value: new Uint8Array(200_000).fill(i) }
    from.apply({ type: "transaction", at: 1, compare: [], operations: [put] })
  }
  from.finish()
  const scratch = memoryBackend().scratch()
  const pinnable = { tables: source, pin: () => ({ tables: source, release: () => {} }) }
  const view = new Views(pinnable, systemClock).open(6)
  const info = await checkSnapshot(exportChunks(view, scope, 1), scope, scratch)
  const tables = memoryTables()
  const machine = new StateMachine(tables)
  const proposed: string[] = []
  const propose = async ({ command }: ValidatedCommand): Promise<AppliedCommand> => {
    proposed.push(command.type)
    const error = meddle(proposed.length, machine)
    if (error) throw error
    return machine.apply(command)
  }
  const outcome = await proposeRestore({ scratch, info, scope, now: () => 2, propose, proposeEnd: propose }).then(
    () => "ok",
    (thrown) => (thrown instanceof OvlError ? thrown.code : String(thrown)),
  )
  const values = Array.from(machine.entries("a/"), ({ key, value }) => `${key} ${value.length} ${value[199_999]}`)
  return { outcome, proposed: proposed.join(" "), values, left: tables.scratch.page("", null, 9).length }
}

test("a snapshot is sent in pieces and restored", async () => {
  expect(await restore(() => undefined)).toEqual({
    outcome: "ok",
    proposed: "piece piece piece restore",
    values: [0, 1, 2, 3, 4, 5].map((i) => `a/${i} 200000 ${i}`),
    left: 0,
  })
})

test("after a refused piece, the earlier ones are deleted", async () => {
  const refused = new OvlError("store_full", "no")
  const nothing = { outcome: "store_full", values: [], left: 0 }
  expect(await restore((count) => (count === 3 ? refused : undefined))).toEqual({
    ...nothing,
    proposed: "piece piece piece discard",
  })
  expect(await restore(() => refused)).toEqual({ ...nothing, proposed: "piece" })
})

test("a restore that starts later replaces the earlier one", async () => {
  const meddle = (count: number, machine: StateMachine): undefined => {
    if (count === 4) machine.apply({ type: "piece", at: 3, id: "other", offset: 0, bytes: Uint8Array.of(1) })
  }
  expect(await restore(meddle)).toEqual({
    outcome: "store_busy",
    proposed: "piece piece piece restore discard",
    values: [],
    left: 2,
  })
})
