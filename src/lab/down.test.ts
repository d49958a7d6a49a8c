import { expect, test } from "bun:test"
import { labsDown } from "./down.ts"
import { nextTurn } from "../../test/support/wait.ts"

test("one lab that fails does not stop the removal of the others; its error is thrown at the end", async () => {
  const gone: string[] = []
  const steps: string[] = []
  const takeApart = async (lab: string, progress: (step: string) => void) => {
    progress("nodes")
    if (lab === "busy") throw new Error("busy")
    await nextTurn()
    gone.push(lab)
  }
  const down = labsDown(["a", "busy", "b"], (step) => steps.push(step), takeApart)
  await expect(down).rejects.toThrow("busy")
  expect(gone).toEqual(["a", "b"])
  expect(steps).toEqual(["a: nodes", "busy: nodes", "b: nodes"])
})
