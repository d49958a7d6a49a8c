import { expect, test } from "bun:test"
import { lineLog } from "../../base/log.ts"
import { IgnoredFieldsLog, withIgnoredFields } from "./ignored-fields.ts"

test("a list of ignored fields is logged once", () => {
  const lines: string[] = []
  const write = (line: string) => void lines.push(line)
  const log = lineLog(write, "warn", () => "now")
  const notes = new IgnoredFieldsLog()
  for (const names of [["Prot"], [], ["Prot"], ["Colour\n"]])
    notes.note(withIgnoredFields(new Response(null), names), "/v1/agent/service/register", log)
  expect(lines).toEqual([expect.stringContaining("Prot"), expect.stringContaining("Colour%0A")])
})
