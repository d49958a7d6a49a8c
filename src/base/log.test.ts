import { expect, test } from "bun:test"
import { journalLog, jsonLog, type Log, lineLog } from "./log.ts"

function lines(logOf: typeof lineLog): string {
  let written = ""
  const log: Log = logOf(
    (line) => (written += line),
    "info",
    () => "T",
  )
  log.debug("not wanted")
  log.info("peer joined", { node: "swarm-02", why: 'said "yes"', mtu: 1450, last: undefined })
  log.error("gone")
  return written
}

test("for people, a line an event with its fields behind it", () => {
  expect(lines(lineLog)).toBe('T info  peer joined node=swarm-02 why="said \\"yes\\"" mtu=1450\nT error gone\n')
})

test("for the journal, each line begins with its priority", () => {
  expect(lines(journalLog(lineLog))).toMatch(/^<6>T info {2}peer joined .*\n<3>T error gone\n$/)
})

test("for programs, a JSON object a line, whatever the fields hold", () => {
  const objects = lines(jsonLog)
    .trim()
    .split("\n")
    .map((line) => JSON.parse(line))
  expect(objects).toEqual([
    { time: "T", level: "info", message: "peer joined", node: "swarm-02", why: 'said "yes"', mtu: 1450 },
    { time: "T", level: "error", message: "gone" },
  ])
})

test.each([lineLog, jsonLog])("a token is hidden in the message and in every field", (logOf) => {
  const token = `ovl1.${"A".repeat(43)}.0123456789ab.${"s".repeat(32)}`
  let written = ""
  logOf(
    (line) => (written += line),
    "info",
    () => "T",
  ).warn(`no network ${token}`, { why: `${token}\n` })
  expect([written.match(/\[token:0123456789ab\]/g)?.length, written.includes("sss")]).toEqual([2, false])
})

test.each([lineLog, jsonLog])("a terminal's controls are escaped in the message and in every field", (logOf) => {
  let written = ""
  logOf(
    (line) => (written += line),
    "info",
    () => "T",
  ).warn("label \x1b[8m", { escape: "\x1b[8m", csi: "\x9b8m", order: "\u202e" })
  expect(written).toMatch(/^[ -~]+\n$/)
})
