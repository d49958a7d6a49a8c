/** Refusals of `ovl backup`, and what it shows of a file; the content itself is tested in src/backup. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { generateIdentity, identityToRecipient } from "age-encryption"
import { BACKUP_SCOPE } from "../../../backup/contents.ts"
import { sealBackup } from "../../../backup/encryption.ts"
import { OvlError } from "../../../base/errors.ts"
import { createClusterIfNew } from "../../../cluster/bootstrap.ts"
import { put } from "../../../cluster/records.ts"
import { systemClock, systemRandom } from "../../../linux/runtime/system-clock.ts"
import { openMemoryStore } from "../../../store/open-memory.ts"
import { ovl, ovlBytes } from "../../testing.ts"

const dir = mkdtempSync(join(tmpdir(), "ovl-backup-command-"))
const [file, key, empty] = ["cluster.age", "key.txt", "empty"].map((name) => join(dir, name)) as [
  string,
  string,
  string,
]
let content: Uint8Array
let cluster: string
let recipient: string
afterAll(() => rmSync(dir, { recursive: true }))

beforeAll(async () => {
  const store = openMemoryStore({ clock: systemClock })
  const facts = { version: "1", underlayMtu: 1500, bootId: "b" }
  const self = { id: "a".repeat(64), name: "s1", address: "192.168.1.51", peerAddress: "192.168.1.51:8300", ...facts }
  const where = { clock: systemClock, random: systemRandom, kvPrefix: "ovl" }
  cluster = (await createClusterIfNew(store, { ...where, self })).cluster.id
  const registered = ["instances/a", "instances/b", "checks/a"].map((id) => put(`registry/${id}`, {}))
  await store.transact({ operations: registered })
  content = Buffer.concat(await Array.fromAsync(store.exportSnapshot(BACKUP_SCOPE).chunks))
  await store.close()
  const identity = await generateIdentity()
  recipient = await identityToRecipient(identity)
  writeFileSync(key, `${identity}\n`)
  writeFileSync(empty, "")
  const pieces: Uint8Array[] = []
  const keep = async (piece: Uint8Array) => void pieces.push(piece)
  await sealBackup(chunks(content), { seal: { recipients: [recipient] }, cluster, put: keep })
  writeFileSync(file, Buffer.concat(pieces))
})

async function* chunks(bytes: Uint8Array) {
  yield bytes
}

/** Returns a test's fakes: the files that the command reads, and a daemon that sends `bytes` as its backup. */
const world = (bytes: Uint8Array = content) => ({
  files: { [key]: readFileSync(key), [empty]: "" },
  client: { status: () => ({ cluster: { id: cluster } }), backup: () => chunks(bytes), recordBackup: async () => {} },
})

test("save writes nothing without a passphrase or recipient, or with the wrong kind of key", async () => {
  const before = readdirSync(dir)
  const refused = async (...options: string[]) => {
    const { status, stderr } = await ovl(["backup", "save", join(dir, "new"), ...options], world())
    return [status, stderr.split("\n")[0]]
  }
  expect(await refused()).toEqual([2, expect.stringContaining("a backup needs a passphrase or a recipient")])
  expect(await refused("--passphrase-file", key)).toEqual([2, expect.stringContaining("can only decrypt backups")])
  expect(await refused("--passphrase-file", empty)).toEqual([2, expect.stringContaining("its first line is empty")])
  expect(await refused("--recipient", "age1x")).toEqual([2, expect.stringContaining("not a public key of age")])
  expect(await refused("--recipient", recipient, "--passphrase-file", key)).toEqual([
    2,
    expect.stringContaining("exclude"),
  ])
  expect(readdirSync(dir)).toEqual(before)
})

test("a backup that breaks off leaves the old file", async () => {
  const args = ["backup", "save", file, "--recipient", recipient]
  const { status, stderr } = await ovl(args, world(content.subarray(0, content.length - 40)))
  expect([status, stderr]).toEqual([2, expect.stringContaining("truncated")])
  expect((await ovl(["backup", "inspect", file, "--passphrase-file", key], world())).status).toBe(0)
  expect(readdirSync(dir)).toHaveLength(3)
})

test.each([
  [{ leader: null, store: "embedded" }, /no leader\n.*--stale/],
  [{ leader: "s1", store: "embedded" }, /timed out/],
  [{ leader: null }, /timed out/],
])("an unanswered save names a missing leader only if a server reports that: %j", async (state, said) => {
  const backup = () => Promise.reject(new OvlError("no_server", "timed out"))
  const client = { status: () => ({ cluster: { id: cluster, ...state } }), backup }
  const { status, stderr } = await ovl(["backup", "save", file, "--recipient", recipient], { client })
  expect([status, stderr]).toEqual([6, expect.stringMatching(said)])
})

test("inspect shows what is readable without a key, and everything with it", async () => {
  const shown = async (...options: string[]) =>
    JSON.parse((await ovl(["backup", "inspect", file, "--json", ...options], world())).stdout)
  expect(await shown()).toEqual({
    file,
    sealedWith: "key",
    size: expect.any(Number),
    cluster,
    revision: 2,
    time: expect.any(String),
  })
  expect(await shown("--passphrase-file", key)).toMatchObject({ cluster, revision: 2, nodes: 1, networks: 0, keys: 0 })
  expect(await shown("--passphrase-file", key)).toMatchObject({ instances: 2, checks: 1, externalNodes: 0 })
  const snapshot = await ovl(["backup", "inspect", key])
  expect([snapshot.status, snapshot.stderr]).toEqual([2, expect.stringContaining("it is not a backup of ovl")])
  expect((await ovl(["backup", "inspect", join(dir, "none")])).status).toBe(3)
})

test.each([
  ["with a byte order mark", (text: string) => `\ufeff${text}`],
  ["indented", (text: string) => `  # created: today\n  ${text}`],
])("a key file is read: %s", async (_, saved) => {
  const stdin = saved(readFileSync(key, "utf8"))
  expect(await ovl(["backup", "inspect", file, "--passphrase-file", "-"], { stdin })).toMatchObject({ status: 0 })
})

test("a mistyped key is not blamed on the backup", async () => {
  const stdin = readFileSync(key, "utf8").slice(0, -3)
  const { status, stderr } = await ovl(["backup", "inspect", file, "--passphrase-file", "-"], { stdin })
  expect([status, stderr]).toEqual([5, expect.stringContaining("the key is mistyped")])
})

test.each([
  ["it is not UTF-8 text", Buffer.from("äöü", "latin1")],
  ["a public key", `age1${"q".repeat(58)}`],
  ["a public key of SSH", "ssh-ed25519 AAAAC3Nz root@host\n"],
  ["the header of a key file", "-----BEGIN PRIVATE KEY-----\nabc\n"],
  ["a comment", "# for backups\nsecret\n"],
])("save refuses a passphrase that would protect nothing: %s", async (why, stdin) => {
  const { status, stderr } = await ovl(["backup", "save", join(dir, "new"), "--passphrase-file", "-"], { stdin })
  expect([status, stderr]).toEqual([2, expect.stringContaining(why)])
})

test("save does not replace its passphrase file", async () => {
  const { stderr } = await ovl(["backup", "save", empty, "--passphrase-file", empty], { files: { [empty]: "secret" } })
  expect(stderr).toContain("it is the passphrase file")
})

test("- is standard output for save, and refused by inspect", async () => {
  const piped = join(dir, "piped")
  writeFileSync(piped, await ovlBytes(["backup", "save", "-", "--recipient", recipient], world()), "latin1")
  expect((await ovl(["backup", "inspect", piped, "--passphrase-file", key], world())).status).toBe(0)
  expect((await ovl(["backup", "save", "-"], { terminal: true })).stderr).toContain("standard output is used")
  expect((await ovl(["backup", "inspect", "-"])).stderr).toContain("standard input: not a regular file")
})

test("a schedule with a private key as recipient is refused at once, without showing the key", async () => {
  const line = "install serve --dry-run --backup-every 1h --backup-dir /b --backup-recipient AGE-SECRET-KEY-1ABC"
  expect((await ovl(line.split(" "))).stderr).toContain('recipient "AGE-SECRET-KEY-...": not a public key')
})
