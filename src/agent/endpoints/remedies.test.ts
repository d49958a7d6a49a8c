import { expect, test } from "bun:test"
import { OvlError } from "../../base/errors.ts"
import { type Remedy, sendWithRemedies } from "./remedies.ts"

test("the fitting remedies are used up in their order, and then the refusal is thrown", async () => {
  const steps: string[] = []
  const remedy = (name: string, code: string, uses: number): Remedy => ({
    isFor: (refusal) => refusal.code === code,
    apply: () => void steps.push(name),
    uses,
  })
  const send = async () => {
    steps.push("send")
    throw new OvlError("address_taken", "taken")
  }
  const remedies = [
    remedy("rename", "name_taken", 1),
    remedy("wait", "address_taken", 2),
    remedy("reclaim", "address_taken", 1),
  ]
  await expect(sendWithRemedies(send, remedies)).rejects.toMatchObject({ code: "address_taken" })
  expect(steps).toEqual(["send", "wait", "send", "wait", "send", "reclaim", "send"])
})
