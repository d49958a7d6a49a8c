/**
 * Reads the passphrase or key that encrypts or decrypts a backup. It is never a command-line argument, which other
 * users could see.
 */
import { statSync } from "node:fs"
import type { Seal, Secret } from "../backup/keys.ts"
import type { Io } from "./io/io.ts"
import { fileError, readInput, sourceName } from "./io/read-input.ts"
import { usageError } from "./usage-error.ts"

export const PASSPHRASE_FILE_OPTION = {
  kind: "text",
  value: "FILE",
  description: "File with the passphrase on its first line, or with age private keys; - is standard input",
} as const

/** Errors: file_not_found, file_unreadable, passphrase_missing. */
export async function readSecret(io: Io, file: string): Promise<Secret> {
  const { KEY_FILE_MAX_BYTES, parseSecret } = await import("../backup/keys.ts")
  const bytes = readInput(io, file, KEY_FILE_MAX_BYTES, "passphrase file")
  return parseSecret(new TextDecoder().decode(bytes), sourceName(file))
}

/** Errors: passphrase_missing, passphrases_differ (usage), interrupted. */
async function askNewPassphrase(): Promise<Seal> {
  const { askPassphrase } = await import("./io/ask-passphrase.ts")
  const passphrase = await askPassphrase("Passphrase: ")
  if (passphrase === "")
    throw usageError("passphrase_missing", "the passphrase is empty", "a backup contains the cluster's private key")
  if ((await askPassphrase("Again: ")) === passphrase) return { passphrase }
  throw usageError("passphrases_differ", "the two passphrases differ", "run the command again")
}

/** Without a file, asks on the terminal. Errors: backup_unsealed, recipient_invalid, and those of `readSecret`. */
export async function readSeal(
  io: Io,
  { recipients, file }: { recipients: readonly string[]; file: string | undefined },
): Promise<Seal> {
  const { checkRecipient } = await import("../backup/keys.ts")
  if (recipients.length > 0 && file !== undefined)
    throw usageError(
      "options_conflict",
      "--recipient and --passphrase-file exclude each other",
      "age allows one passphrase, or any number of recipients",
    )
  if (recipients.length > 0) return { recipients: recipients.map(checkRecipient) }
  if (file === undefined && io.stdinIsTerminal) return askNewPassphrase()
  if (file === undefined)
    throw usageError(
      "backup_unsealed",
      "a backup needs a passphrase or a recipient, as it contains the cluster's private key",
      "name a file with a passphrase: --passphrase-file FILE",
    )
  const secret = await readSecret(io, file)
  if ("passphrase" in secret) return secret
  throw usageError(
    "recipient_invalid",
    `${sourceName(file)} has a private key, which can only decrypt backups`,
    "encrypt with its public key: --recipient age1...",
  )
}

/** Errors: file_not_found, file_unreadable. */
export function backupFile(path: string): Blob {
  try {
    if (statSync(path).isDirectory()) throw Object.assign(new Error(), { code: "EISDIR" })
  } catch (thrown) {
    throw fileError(path, "backup", thrown)
  }
  return Bun.file(path)
}
