import { expect, test } from "bun:test"
import { PausedContainers } from "./paused-containers.ts"

test("Docker's list replaces what earlier events said, but not the events that arrive while it is read", async () => {
  let ids: string[] = []
  const paused = new PausedContainers((all) => {
    ids = [...all]
  })
  paused.handle("pause", "unpaused-unseen")
  await paused.load(async () => {
    paused.handle("pause", "just-paused")
    paused.handle("unpause", "just-unpaused")
    return [
      { Id: "unpaused-unseen", State: "running" },
      { Id: "paused-unseen", State: "paused" },
      { Id: "just-paused", State: "running" },
      { Id: "just-unpaused", State: "paused" },
    ]
  })
  expect(ids).toEqual(["paused-unseen", "just-paused"])
})
