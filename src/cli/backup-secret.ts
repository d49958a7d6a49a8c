/**
 * Reads the passphrase or key that encrypts or decrypts a backup. It is never a command-line argument, which other
 * users could see.
 */
import { accessSync, constants, statSync } from "node:fs"
import type { Seal, Secret } from "../backup/keys.ts"
import { decodeTextFile } from "../base/text-file.ts"
import { fileId } from "../linux/files/file-id.ts"
import type { Io } from "./io/io.ts"
import { fileError, readInput, sourceName } from "./io/read-input.ts"
import { usageError } from "./usage-error.ts"

export const PASSPHRASE_FILE_OPTION = {
  kind: "text",
  value: "FILE",
  description: "File with the passphrase on its first line, or with age private keys; - is standard input",
} as const

/**
 * Reads a passphrase or age private keys from `file`. Errors: file_not_found, file_unreadable, text_undecodable,
 * passphrase_missing.
 */
export async function readSecret(io: Io, file: string): Promise<Secret> {
  const { parseSecret } = await import("../backup/keys.ts")
  return parseSecret(await readSecretText(io, file), sourceName(file))
}

async function readSecretText(io: Io, file: string): Promise<string> {
  const { KEY_FILE_MAX_BYTES } = await import("../backup/keys.ts")
  return decodeTextFile(sourceName(file), readInput(io, file, KEY_FILE_MAX_BYTES, "passphrase file"))
}

/**
 * Asks twice for a new passphrase on the terminal. Errors: passphrase_missing, passphrases_differ (usage), interrupted.
 */
async function askNewPassphrase(): Promise<Seal> {
  const { askPassphrase } = await import("./io/ask-passphrase.ts")
  const passphrase = await askPassphrase("Passphrase: ")
  if (passphrase === "")
    throw usageError("passphrase_missing", "the passphrase is empty", "a backup contains the cluster's private key")
  if ((await askPassphrase("Again: ")).normalize() === passphrase.normalize()) return { passphrase }
  throw usageError("passphrases_differ", "the two passphrases differ", "run the command again")
}

/**
 * Returns the recipients or the passphrase that encrypt a new backup. Asks on the terminal if neither recipients nor a
 * file are given. Errors: backup_unsealed, recipient_invalid, and those of `readSecret`.
 */
export async function readSeal(
  io: Io,
  { recipients, file }: { recipients: readonly string[]; file: string | undefined },
): Promise<Seal> {
  const { checkRecipient, parseSecret, requireSecretLine } = await import("../backup/keys.ts")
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
  const text = await readSecretText(io, file)
  const secret = parseSecret(text, sourceName(file))
  if ("passphrase" in secret) {
    requireSecretLine(text, sourceName(file))
    return secret
  }
  throw usageError(
    "recipient_invalid",
    `${sourceName(file)} has a private key, which can only decrypt backups`,
    "encrypt with its public key: --recipient age1...",
  )
}

/** Refuses to replace a passphrase file by the backup that it opens. Errors: options_conflict (usage). */
export function requireDistinctFiles(output: string, secretFile: string | undefined): void {
  const identity = fileId(output)
  if (secretFile === undefined || identity === null || identity !== fileId(secretFile)) return
  throw usageError(
    "options_conflict",
    `cannot write ${output}: it is the passphrase file`,
    "name another file for the backup",
  )
}

/** Opens a backup, which must be a regular file. Errors: file_not_found, file_unreadable, file_special (usage). */
export function backupFile(path: string): Blob {
  if (path !== "-" && isRegularFile(path)) return Bun.file(path)
  throw usageError(
    "file_special",
    `cannot read a backup from ${sourceName(path)}: not a regular file`,
    "a backup is read more than once: copy it into a file, and name that",
  )
}

function isRegularFile(path: string): boolean {
  try {
    accessSync(path, constants.R_OK)
    return statSync(path).isFile()
  } catch (thrown) {
    throw fileError(path, "backup", thrown)
  }
}
