/** Opens a sealed backup. The key is derived once, as a passphrase costs a second; the content can be read repeatedly. */
import { Decrypter } from "age-encryption"
import { messageOf, OvlError } from "../base/errors.ts"
import { AGE_HEADER_MAX_BYTES, type AgeHeader, backupInvalid, parseAgeHeader } from "./age-header.ts"
import { type Secret, spellingsOf } from "./keys.ts"

/** Reads the header of the file. Errors: `backup_invalid`. */
export async function readHeader(file: Blob): Promise<AgeHeader> {
  return parseAgeHeader(new Uint8Array(await file.slice(0, AGE_HEADER_MAX_BYTES).arrayBuffer()))
}

/**
 * Returns a function that reads the content from the beginning, decrypted piece by piece. It rejects with
 * `backup_invalid` where the file is damaged. Errors: `passphrase_wrong` (forbidden), `backup_invalid`.
 */
export async function openBackup(file: Blob, secret: Secret): Promise<() => AsyncGenerator<Uint8Array>> {
  const header = await readHeader(file)
  const fileKey = await unlock(header, secret)
  const decrypter = new Decrypter()
  decrypter.addIdentity({ unwrapFileKey: () => fileKey })
  return async function* content() {
    try {
      yield* await decrypter.decrypt(file.stream())
    } catch (cause) {
      throw cause instanceof OvlError ? cause : backupInvalid("the file is damaged or truncated", cause)
    }
  }
}

async function unlock({ bytes, sealedWith }: AgeHeader, secret: Secret): Promise<Uint8Array> {
  const supplied = "passphrase" in secret ? "passphrase" : "key"
  if (supplied !== sealedWith) throw wrongSecret(`it is sealed with a ${sealedWith}, and a ${supplied} was given`)
  const decrypter = new Decrypter()
  try {
    if ("passphrase" in secret) for (const spelling of spellingsOf(secret.passphrase)) decrypter.addPassphrase(spelling)
    else for (const identity of secret.identities) decrypter.addIdentity(identity)
  } catch {
    throw wrongSecret(`the ${supplied} is mistyped or incomplete`)
  }
  try {
    return await decrypter.decryptHeader(bytes)
  } catch (cause) {
    if (/no identity matched/.test(messageOf(cause))) throw wrongSecret(`the ${supplied} is wrong`)
    throw backupInvalid("its header is damaged", cause)
  }
}

function wrongSecret(why: string): OvlError {
  return new OvlError("passphrase_wrong", `cannot open the backup: ${why}`, {
    kind: "forbidden",
    hint: "name the file with the right passphrase or private key: --passphrase-file FILE",
  })
}
