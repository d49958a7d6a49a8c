import { expect, test } from "bun:test"
import { OvlError } from "../../base/errors.ts"
import type { LabView } from "../../lab/list.ts"
import { isOwnDaemonMissing, withLabHint } from "./no-daemon-hint.ts"
import { ovl } from "../testing.ts"

const gone = new OvlError("no_daemon", "connection refused", { hint: "start it" })
const lab = (name: string, daemon: number | null): LabView => {
  return {
    name,
    faults: [],
    hosts: [
      { name: "outside", daemon: null },
      { name: "n1", daemon },
    ],
  }
}
const hint = (...labs: LabView[]) => withLabHint(gone, labs).hint

test("with a running lab, the hint has a command that reaches one of its daemons", () => {
  expect(hint(lab("mine", 7))).toBe("`ovl lab exec n1 -- ovl status` asks a daemon of lab mine; start it")
  expect(hint(lab("mine", 7), lab("other", 8))).toStartWith("`ovl lab exec --name mine n1 -- ovl status` asks")
})

test("no change without running lab daemons, or for other errors", () => {
  expect(hint()).toBe("start it")
  expect(hint(lab("mine", null))).toBe("start it")
  const other = new OvlError("no_leader", "nobody leads")
  expect(isOwnDaemonMissing(other, "/run/ovl/ovl.sock")).toBe(false)
})

test("on a lab host, the hint says how to start its daemon", async () => {
  const world = {
    root: true,
    labs: new OvlError("lab_inside", "lab: this is a host of a lab"),
    client: { status: () => Promise.reject(gone) },
  }
  const hint =
    "hint: this is a lab host: `ovl lab up` with the lab's file, run outside the lab, starts its daemon again\n"
  expect((await ovl(["status"], world)).stderr).toEndWith(hint)
})

test("for any user, but only for the default socket", async () => {
  const world = {
    root: true,
    labs: [lab("mine", 7)],
    client: { status: () => Promise.reject(gone) },
  }
  const added = "hint: `ovl lab exec n1 -- ovl status` asks a daemon of lab mine; start it\n"
  expect(await ovl(["status"], world)).toMatchObject({ status: 6, stderr: expect.stringContaining(added) })
  expect((await ovl(["status"], { ...world, root: false })).stderr).toEndWith(added)
  for (const [words, root] of [
    ["status --socket /x.sock", true],
    ["status --run-dir /x", true],
  ] as const)
    expect((await ovl(words.split(" "), { ...world, root })).stderr).toEndWith("hint: start it\n")
})
