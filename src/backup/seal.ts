/** Seals a backup in age's format while it is read, so that neither the whole content nor a plain copy is ever kept. */
import { Encrypter, Stanza } from "age-encryption"
import { OvlError } from "../base/errors.ts"
import { snapshotHeader } from "../store/snapshot/header.ts"
import { factsArguments } from "./age-header.ts"
import { type BackupInfo, inspectContents } from "./contents.ts"
import { type Seal, sealingSpelling } from "./keys.ts"

export interface SealOptions {
  seal: Seal
  /** The cluster's id, readable without a key in a backup for a recipient. */
  cluster: string
  /** Appends to the sealed file. */
  put: (bytes: Uint8Array) => Promise<void>
  /** Base-2 logarithm of scrypt's work factor; default: age's own, which takes a second. */
  scryptWork?: number
}

/**
 * Resolves when everything was checked and written. Errors: `recipient_invalid` (usage), `backup_invalid`, and those of
 * `chunks` and `put`.
 */
export async function sealBackup(
  chunks: AsyncIterable<Uint8Array>,
  { seal, cluster, put, scryptWork }: SealOptions,
): Promise<BackupInfo> {
  const { header, all } = await snapshotHeader(chunks)
  const encrypter = new Encrypter()
  if ("passphrase" in seal) {
    encrypter.setPassphrase(sealingSpelling(seal.passphrase))
    if (scryptWork !== undefined) encrypter.setScryptWorkFactor(scryptWork)
  } else {
    for (const recipient of seal.recipients) addRecipient(encrypter, recipient)
    const facts = { cluster, revision: header.revision, time: new Date(header.time).toISOString() }
    encrypter.addRecipient({ wrapFileKey: () => [new Stanza(factsArguments(facts), new Uint8Array())] })
  }
  const { readable, writable } = new TransformStream<Uint8Array, Uint8Array>()
  const writer = writable.getWriter()
  const sealed = await encrypter.encrypt(readable)
  const written = writeAll(sealed, put)
  const info = inspectContents(teeChunks(all, (chunk) => writer.write(chunk))).then(
    async (found) => {
      await writer.close()
      return found
    },
    async (error) => {
      await writer.abort(error).catch(() => {})
      throw error
    },
  )
  // Report the first error: a full disk also aborts the read, and a lost connection also aborts the write.
  return (await Promise.all([info, written]))[0]
}

function addRecipient(encrypter: Encrypter, recipient: string): void {
  try {
    encrypter.addRecipient(recipient)
  } catch (cause) {
    throw new OvlError("recipient_invalid", `recipient ${recipient}: not a public key of age`, {
      kind: "usage",
      hint: "`age-keygen -o key.txt` prints one; it begins with age1",
      cause,
    })
  }
}

async function writeAll(sealed: ReadableStream<Uint8Array>, put: SealOptions["put"]): Promise<void> {
  for await (const piece of sealed) await put(piece)
}

/** Yields each chunk once it has been consumed. */
async function* teeChunks(
  chunks: AsyncIterable<Uint8Array>,
  take: (chunk: Uint8Array) => Promise<void>,
): AsyncGenerator<Uint8Array> {
  for await (const chunk of chunks) {
    await take(chunk)
    yield chunk
  }
}
