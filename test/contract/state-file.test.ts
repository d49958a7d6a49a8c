import { afterEach, beforeEach, expect, mock, spyOn, test } from "bun:test"
import * as fs from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import * as z from "zod"
import { dataDisk } from "../../src/linux/files/disk-thread.ts"
import { close, pipe } from "../../src/linux/libc.ts"
import { DAMAGES, removalIn } from "../support/damage.ts"
import { nextTurn, until } from "../support/wait.ts"
import { silentLog } from "../../src/base/log.ts"
import { ManualClock } from "../../src/base/manual-clock.ts"
import { STATE_FILES, type StateFileKind, WORKLOAD_RECORD } from "../../src/agent/host/data-files.ts"
import { type StateFile, StateFiles } from "../../src/agent/host/state-file.ts"

const schema = z.object({ ids: z.array(z.string()) })
type Ids = z.infer<typeof schema>

let dir: string
let path: string
let clock: ManualClock
beforeEach(() => {
  // The hint must quote this name.
  dir = fs.mkdtempSync(join(tmpdir(), "ovl state's "))
  path = join(dir, "withdrawn.json")
  clock = new ManualClock()
})
afterEach(() => {
  mock.restore()
  fs.rmSync(dir, { recursive: true })
})

/** As a daemon that starts. */
function start(kind: StateFileKind = STATE_FILES.withdrawn, log = silentLog) {
  const files = new StateFiles(dir, clock, log)
  files.start()
  const file = files.open(kind, schema)
  return { files, file, loaded: file.load(), problems: () => files.damaged.problems() }
}
const names = () => fs.readdirSync(dir).sort()
const text = (suffix = "") => fs.readFileSync(path + suffix, "utf8")

test("a value outlasts a restart, for root only, and null removes the file", () => {
  const { file, loaded } = start()
  expect([loaded, file.isDamaged]).toEqual([null, false])
  file.save({ ids: ["a"] })
  expect([text(), fs.statSync(path).mode & 0o777]).toEqual(['{"ids":["a"]}\n', 0o600])
  expect(start().loaded).toEqual({ ids: ["a"] })
  file.save(null)
  expect(names()).toEqual([])
})

test("changes are written together, the last ones at the close, and none after it", async () => {
  const ids: string[] = []
  const file = start().files.open(STATE_FILES.withdrawn, schema, { content: () => ({ ids }) })
  const add = (id: string) => {
    ids.push(id)
    file.changed(200)
    clock.advance(100)
  }
  add("a")
  expect(names()).toEqual([])
  add("b")
  await until(() => !file.isChanged, "the file is written")
  expect(start().loaded).toEqual({ ids: ["a", "b"] })
  add("c")
  file.close()
  add("d")
  await file.commit()
  expect(start().loaded).toEqual({ ids: ["a", "b", "c"] })
})

test.each([
  ["save", (file: StateFile<Ids>) => file.save({ ids: ["new"] }), ["withdrawn.json"], { ids: ["new"] }],
  ["remove", (file: StateFile<Ids>) => file.remove(), [], null],
])("a write in the background never undoes a later %s, at whichever of its steps", async (_, change, left, value) => {
  const file = start().files.open(STATE_FILES.withdrawn, schema, { content: () => ({ ids: ["old"] }) })
  for (let turns = 0, isDone = false; !isDone; turns++) {
    file.changed()
    const write = file.commit().then(() => (isDone = true))
    for (let turn = 0; turn < turns && !isDone; turn++) await nextTurn()
    const hadEnded: boolean = isDone
    change(file)
    await write
    expect([names(), start().loaded]).toEqual([left, value])
    isDone = hadEnded
  }
})

test("a write that is under way does not undo a later save", async () => {
  const file = start().files.open(STATE_FILES.withdrawn, schema, { content: () => ({ ids: ["old"] }) })
  file.changed()
  const write = file.commit()
  while (dataDisk.pendingContent(file.path) === undefined) await Promise.resolve()
  file.save({ ids: ["new"] })
  await write
  expect([names(), start().loaded]).toEqual([["withdrawn.json"], { ids: ["new"] }])
})

test("the cancelled write of a removed file does not disturb its successor, at whichever of its steps", async () => {
  const { files } = start()
  const write = (id: string) => {
    const file = files.open(STATE_FILES.withdrawn, schema, { content: () => ({ ids: [id] }) })
    file.changed()
    return { file, done: file.commit() }
  }
  for (let turns = 0; turns < 40; turns++) {
    const old = write("old".repeat(1_000))
    for (let turn = 0; turn < turns % 10; turn++) await nextTurn()
    old.file.remove()
    await Promise.all([old.done, write("new").done])
    expect([names(), text()]).toEqual([["withdrawn.json"], '{"ids":["new"]}\n'])
  }
})

test("a scheduled write that fails is repeated without a further change", async () => {
  const file = start().files.open(STATE_FILES.withdrawn, schema, { content: () => ({ ids: ["a"] }) })
  spyOn(dataDisk, "writeInBackground").mockRejectedValueOnce(new Error("no space left"))
  file.changed(0)
  await until(() => {
    clock.advance(1_000)
    return !file.isChanged
  }, "the file is written")
  expect(start().loaded).toEqual({ ids: ["a"] })
})

test("a commit waits for the files that were marked without a delay, and writes no others", async () => {
  const { files } = start()
  const content = () => ({ ids: [] })
  files.open(STATE_FILES.withdrawn, schema, { content }).changed()
  files.open(STATE_FILES.docker, schema, { content }).changed(200)
  await files.commit()
  expect(names()).toEqual(["withdrawn.json"])
})

test("the end of the daemon writes the changes of a file that its part has not closed", () => {
  const { files } = start()
  files.open(STATE_FILES.docker, schema, { content: () => ({ ids: [] }) }).changed(200)
  files.close()
  expect(names()).toEqual(["docker.json"])
})

test("no write in the background lands after close", async () => {
  const file = start().files.open(STATE_FILES.withdrawn, schema, { content: () => ({ ids: ["a"] }) })
  file.changed()
  const first = file.commit()
  await nextTurn()
  file.changed()
  const second = file.commit()
  await first
  file.close()
  fs.rmSync(path)
  await second
  expect(names()).toEqual([])
})

test("a change during a write in the background is still to be written, and so is one whose write fails", async () => {
  const ids = ["a"]
  const file = start().files.open(STATE_FILES.withdrawn, schema, { content: () => ({ ids }) })
  file.changed()
  const write = file.commit()
  while (dataDisk.pendingContent(file.path) === undefined) await Promise.resolve()
  ids.push("b")
  file.changed(1_000)
  await write
  expect([start().loaded, file.isChanged]).toEqual([{ ids: ["a"] }, true])
  spyOn(dataDisk, "writeInBackground").mockRejectedValueOnce(new Error("no space left"))
  await expect(file.commit()).rejects.toThrow("no space left")
  expect([start().loaded, file.isChanged]).toEqual([{ ids: ["a"] }, true])
  await file.commit()
  expect([start().loaded, file.isChanged, names()]).toEqual([{ ids: ["a", "b"] }, false, ["withdrawn.json"]])
})

test.each(Object.keys(DAMAGES))("%s: damaged after restarts and writes, until the hint is followed", (damage) => {
  start().file.save({ ids: ["a"] })
  DAMAGES[damage]!(path)
  for (const { file, loaded } of [start(), start()]) expect([loaded, file.isDamaged]).toEqual([null, true])
  expect(names()).toEqual(["withdrawn.json.damaged"])
  start().file.save(null)
  start().file.save({ ids: ["b"] })
  const { file, loaded, problems } = start()
  expect([loaded, file.isDamaged]).toEqual([{ ids: ["b"] }, true])
  expect(problems()).toMatchObject([{ code: "state_file_damaged", message: expect.stringContaining(path) }])
  expect(Bun.spawnSync(["sh", "-c", removalIn(problems()[0]!.hint)]).exitCode).toBe(0)
  expect([file.isDamaged, problems(), names()]).toEqual([false, [], ["withdrawn.json"]])
})

test("a FIFO is not read", () => {
  Bun.spawnSync(["mkfifo", path])
  expect(start().file.isDamaged).toBe(true)
})

test("the entries beside a bad one are kept, also after a restart", () => {
  fs.writeFileSync(path, '{"ids":["a",7,"b"]}')
  for (const { loaded, file } of [start(), start()])
    expect([loaded, file.isDamaged]).toEqual([{ ids: ["a", "b"] }, true])
  expect(text(".damaged")).toBe('{"ids":["a",7,"b"]}')
})

test("a file whose entries depend on each other is lost as a whole", () => {
  fs.writeFileSync(join(dir, "docker.json"), '{"ids":["a",7]}')
  expect(start(STATE_FILES.docker).loaded).toBeNull()
})

test("further damage keeps the first copies, and their number is bounded", () => {
  for (const content of "abcdef") {
    fs.writeFileSync(path, content, { mode: 0o644 })
    start()
  }
  const copies = names().map((name) => join(dir, name))
  expect(copies.map((copy) => fs.readFileSync(copy, "utf8"))).toEqual([..."abcf"])
  expect(copies.map((copy) => fs.statSync(copy).mode & 0o777)).toEqual([0o600, 0o600, 0o600, 0o600])
  Bun.spawnSync(["sh", "-c", removalIn(start().problems()[0]!.hint)])
  expect(names()).toEqual([])
})

test("a file that cannot be moved is reported, and not overwritten", async () => {
  fs.writeFileSync(path, "{")
  const rename = spyOn(fs, "renameSync").mockImplementation(() => {
    throw new Error("busy")
  })
  const { file, problems } = start()
  const failures = [null, { ids: [] }].map((value) => Promise.try(() => file.save(value)).catch(String))
  rename.mockRestore()
  await expect(Promise.all(failures)).resolves.toEqual(["Error: busy", "Error: busy"])
  expect([file.isDamaged, problems().length, text()]).toEqual([true, 1, "{"])
  file.save({ ids: [] })
  expect([file.isDamaged, text(".damaged")]).toEqual([true, "{"])
})

test("other programs see the damage, and move nothing", () => {
  fs.writeFileSync(path, '{"ids":["a",7]}')
  const file = StateFiles.readOnly(dir).open(STATE_FILES.withdrawn, schema)
  expect([file.load(), file.isDamaged, names()]).toEqual([{ ids: ["a"] }, true, ["withdrawn.json"]])
})

test("the log and the report never quote the content", () => {
  const lines: unknown[] = []
  fs.writeFileSync(path, '{"ids":secret}')
  const { problems } = start(STATE_FILES.withdrawn, { ...silentLog, error: (...line) => lines.push(line) })
  expect(lines).toHaveLength(1)
  expect(JSON.stringify([lines, problems()])).not.toContain("secret")
})

test.each(["workloads", "containers"])("a file in place of the folder %s is kept aside", (folder) => {
  fs.writeFileSync(join(dir, folder), "x")
  for (const { problems } of [start(), start()]) expect(problems()).toHaveLength(1)
  expect(names()).toEqual([`${folder}.damaged`])
})

test("a daemon removes the unfinished writes of a killed one, and nothing else", () => {
  const kept = ["addresses.json", "notes.next", "workloads/web.1.new.json"]
  const unfinished = ["addresses.json.07.new", "addresses.json.41.new", "catalog.json.next", "flows/ab.json.02.new"]
  for (const folder of ["flows", "workloads"]) fs.mkdirSync(join(dir, folder))
  for (const name of [...kept, ...unfinished, "workloads/web.json.41.new"]) fs.writeFileSync(join(dir, name), "{}")
  start()
  expect([...new Bun.Glob("**").scanSync(dir)].sort()).toEqual(kept)
})

test("erasing other tenants empties their copies, which stay reported", () => {
  for (const name of ["unreported.json", "wireguard.json"]) fs.writeFileSync(join(dir, `${name}.damaged`), "x")
  fs.mkdirSync(join(dir, "workloads/web@acme.json.damaged/inside"), { recursive: true })
  const { files, problems } = start()
  files.damaged.eraseForeignRecords()
  const sizes = ["unreported.json", "wireguard.json"].map((name) => fs.statSync(join(dir, `${name}.damaged`)).size)
  expect([sizes, fs.readdirSync(join(dir, "workloads/web@acme.json.damaged"))]).toEqual([[0, 1], []])
  expect(problems()).toHaveLength(3)
})

test("while the data disk hangs, a record below /run is written, and a late state file is not saved", () => {
  const { files, file } = start()
  const run = fs.mkdtempSync(join(tmpdir(), "ovl-run-"))
  const { reader, writer } = pipe()
  dataDisk.start()
  dataDisk.write({ path: dir, steps: [["readFileSync", reader]] })
  file.trySave({ ids: [] })
  files.open(WORKLOAD_RECORD, schema, { path: join(run, "record") }).save({ ids: [] })
  const whileHung = { records: fs.readdirSync(run), unsavedPath: dataDisk.unsavedPath }
  close(writer)
  dataDisk.close()
  close(reader)
  fs.rmSync(run, { recursive: true })
  expect(whileHung).toEqual({ records: ["record"], unsavedPath: file.path })
})
