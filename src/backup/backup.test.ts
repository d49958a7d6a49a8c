/** Tests encrypting and decrypting the backup of a real in-memory store, also with age itself. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { Encrypter, generateHybridIdentity, generateX25519Identity, identityToRecipient } from "age-encryption"
import { OvlError } from "../base/errors.ts"
import { createClusterIfNew } from "../cluster/bootstrap.ts"
import { systemClock, systemRandom } from "../linux/runtime/system-clock.ts"
import { openMemoryStore } from "../store/open-memory.ts"
import { withHigherRevision } from "../store/snapshot/header.ts"
import type { Store } from "../store/store.ts"
import { BACKUP_SCOPE, inspectContents } from "./contents.ts"
import { parseSecret, type Seal, type Secret } from "./keys.ts"
import { openBackup, readHeader, sealBackup } from "./encryption.ts"
import { notInstalled, testUnless } from "../../test/support/needs.ts"
import { seededRandom } from "../../test/support/seed.ts"

const PASSPHRASE = { passphrase: "correct horse" }
/** A low scrypt work factor, which is weak but keeps the tests fast. */
const scryptWork = 4

let dir: string
let store: Store
let cluster: string
let identity: string
let recipient: string

beforeAll(async () => {
  dir = mkdtempSync(join(tmpdir(), `ovl-backup-${process.pid}-`))
  store = openMemoryStore({ clock: systemClock })
  const self = { id: "a".repeat(64), name: "s1", address: "192.168.1.51", peerAddress: "192.168.1.51:8300" }
  const facts = { version: "1", underlayMtu: 1500, bootId: "b" }
  const where = { clock: systemClock, random: systemRandom, kvPrefix: "ovl" }
  cluster = (await createClusterIfNew(store, { ...where, self: { ...self, ...facts } })).cluster.id
  for (let n = 0; n < 3; n++)
    await store.transact({ operations: [{ op: "put", key: `kv/${n}`, value: new Uint8Array(100_000).fill(n) }] })
  // Debian's age makes and reads only X25519 keys.
  identity = await generateX25519Identity()
  recipient = await identityToRecipient(identity)
})
afterAll(async () => {
  await store.close()
  rmSync(dir, { recursive: true })
})

async function seal(how: Seal): Promise<Blob> {
  const pieces: Uint8Array[] = []
  const put = async (piece: Uint8Array) => void pieces.push(piece)
  await sealBackup(store.exportSnapshot(BACKUP_SCOPE).chunks, { seal: how, cluster, put, scryptWork })
  return new Blob(pieces as Uint8Array<ArrayBuffer>[])
}

const read = async (file: Blob, secret: Secret) => inspectContents((await openBackup(file, secret))())
const codeOf = (work: Promise<unknown>) =>
  work.then(
    () => "none",
    (error) => (error instanceof OvlError ? error.code : `not an OvlError: ${error}`),
  )

test("a backup has the whole cluster, and opens with its passphrase or key only", async () => {
  const expected = { networks: 0, nodes: 1, keys: 3, revision: 4, cluster: { id: cluster }, servers: [{ name: "s1" }] }
  const withPassphrase = await seal(PASSPHRASE)
  expect(await read(withPassphrase, PASSPHRASE)).toMatchObject(expected)
  expect(await codeOf(read(withPassphrase, { passphrase: "wrong" }))).toBe("passphrase_wrong")
  expect(await codeOf(read(withPassphrase, { identities: [identity] }))).toBe("passphrase_wrong")
  const withKey = await seal({ recipients: [recipient] })
  expect(await read(withKey, { identities: [identity] })).toMatchObject(expected)
  expect(await codeOf(read(withKey, { identities: [await generateX25519Identity()] }))).toBe("passphrase_wrong")
  expect(await codeOf(read(withKey, PASSPHRASE))).toBe("passphrase_wrong")
})

test("with a recipient, the header shows cluster and revision; the content is not readable", async () => {
  const file = await seal({ recipients: [recipient] })
  expect(await readHeader(file)).toMatchObject({ sealedWith: "key", facts: { cluster, revision: 4 } })
  expect(await readHeader(await seal(PASSPHRASE))).toMatchObject({ sealedWith: "passphrase", facts: null })
  expect(Buffer.from(await file.arrayBuffer()).includes("PRIVATE KEY")).toBe(false)
})

test("a post-quantum key opens its backup, whose header shows cluster and revision", async () => {
  const hybrid = await generateHybridIdentity()
  const file = await seal({ recipients: [await identityToRecipient(hybrid)] })
  expect(await readHeader(file)).toMatchObject({ facts: { cluster, revision: 4 } })
  expect(await read(file, { identities: [hybrid] })).toMatchObject({ revision: 4 })
})

test("a post-quantum recipient beside a classic one is refused", async () => {
  const recipients = [recipient, await identityToRecipient(await generateHybridIdentity())]
  expect(await codeOf(seal({ recipients }))).toBe("recipient_invalid")
})

testUnless(notInstalled("age"))("age opens it", async () => {
  writeFileSync(join(dir, "key"), `${identity}\n`)
  writeFileSync(join(dir, "file"), new Uint8Array(await (await seal({ recipients: [recipient] })).arrayBuffer()))
  const { exitCode, stdout } = Bun.spawnSync(["age", "-d", "-i", join(dir, "key"), join(dir, "file")])
  expect([exitCode, stdout.subarray(0, 8).toString(), stdout.includes("PRIVATE KEY")]).toEqual([0, "ovlsnap1", true])
})

test("a damaged or truncated file is refused wherever the damage is", async () => {
  const bytes = new Uint8Array(await (await seal({ recipients: [recipient] })).arrayBuffer())
  const secret = { identities: [identity] }
  const random = seededRandom()
  for (let round = 0; round < 60; round++) {
    const at = random.below(round < 30 ? 600 : bytes.length)
    const damaged = bytes.slice()
    damaged[at]! ^= 1 << random.below(8)
    for (const file of [new Blob([damaged]), new Blob([bytes.slice(0, at)])])
      expect(["backup_invalid", "passphrase_wrong"]).toContain(await codeOf(read(file, secret)))
  }
  expect(await codeOf(readHeader(new Blob(["ovlsnap1"])))).toBe("backup_invalid")
})

test("a snapshot of keys alone is not a backup", async () => {
  const { chunks } = store.exportSnapshot({ areas: ["kv/"] })
  expect(await codeOf(inspectContents(chunks))).toBe("backup_invalid")
})

test("an error while writing ends the backup", async () => {
  const { chunks } = store.exportSnapshot(BACKUP_SCOPE)
  const put = () => Promise.reject(new OvlError("file_unwritable", "cannot write: the disk is full"))
  expect(await codeOf(sealBackup(chunks, { seal: PASSPHRASE, cluster, put, scryptWork }))).toBe("file_unwritable")
})

test("a higher revision changes nothing else, whatever the size of the chunks", async () => {
  const whole = Buffer.concat(await Array.fromAsync(store.exportSnapshot(BACKUP_SCOPE).chunks))
  const before = await inspectContents(new Blob([whole]).stream())
  for (const size of [7, 64, 65_536, whole.length]) {
    async function* cut() {
      for (let at = 0; at < Math.min(whole.length, size * 9); at += size) yield whole.subarray(at, at + size)
      if (size * 9 < whole.length) yield whole.subarray(Math.ceil(Math.min(whole.length, size * 9) / size) * size)
    }
    const after = await inspectContents(withHigherRevision(cut(), 1_000))
    expect(after).toEqual({ ...before, revision: before.revision + 1_000, bytes: after.bytes })
  }
})

test("a passphrase file is a line of text, or the file of age-keygen", () => {
  expect(parseSecret("correct horse\r\nmore\n", "f")).toEqual(PASSPHRASE)
  expect(parseSecret(`# created: today\n# public key: ${recipient}\n${identity}\n`, "f")).toEqual({
    identities: [identity],
  })
  expect(() => parseSecret("\nsecond line", "f")).toThrow("cannot use f: its first line is empty")
})

const SPELLINGS = ["\u00e9t\u00e9", "e\u0301te\u0301", "\u00e9te\u0301"]

test("a passphrase opens its backup with composed, decomposed and mixed accents", async () => {
  for (const saved of SPELLINGS) {
    const file = await seal({ passphrase: saved })
    for (const passphrase of SPELLINGS) expect(await codeOf(read(file, { passphrase }))).toBe("none")
    expect(await codeOf(read(file, { passphrase: "ete" }))).toBe("passphrase_wrong")
  }
})

test("a file that was sealed without normalisation opens with the same spelling", async () => {
  for (const passphrase of SPELLINGS) {
    const encrypter = new Encrypter()
    encrypter.setPassphrase(passphrase)
    encrypter.setScryptWorkFactor(scryptWork)
    const file = new Blob([(await encrypter.encrypt("content")) as Uint8Array<ArrayBuffer>])
    expect(await codeOf(openBackup(file, { passphrase }))).toBe("none")
  }
})
