/** The options of scheduled backups, shared by the commands that start or install a node. */
import { resolve } from "node:path"
import { checkRecipient } from "../../backup/keys.ts"
import type { BackupSchedule } from "../../daemon/backup/backup-schedule.ts"
import type { OptionTable, OptionValues } from "../option.ts"
import { usageError } from "../usage-error.ts"

const EVERY_MIN_MS = 10_000
/** The longest backup interval, because a timer cannot exceed 24.8 days. */
const EVERY_MAX_MS = 24 * 86_400_000

export const BACKUP_OPTIONS = {
  "backup-every": {
    kind: "duration",
    value: "DURATION",
    config: "backup-every",
    min: EVERY_MIN_MS,
    max: EVERY_MAX_MS,
    description: "Servers save a backup of the cluster at this interval",
  },
  "backup-dir": {
    kind: "text",
    value: "DIR",
    config: "backup-dir",
    strictPath: true,
    description: "Directory of these backups",
  },
  "backup-keep": {
    kind: "integer",
    value: "N",
    config: "backup-keep",
    default: 24,
    min: 1,
    max: 10_000,
    description: "Number of backups to keep there; older ones are deleted",
  },
  "backup-passphrase-file": {
    kind: "text",
    value: "FILE",
    config: "backup-passphrase-file",
    strictPath: true,
    description: "File with the passphrase of these backups",
  },
  "backup-recipient": {
    kind: "text",
    value: "KEY",
    config: "backup-recipient",
    description: "Encrypt these backups to an age public key instead of a passphrase",
  },
} as const satisfies OptionTable

/**
 * Returns the backup schedule, or null without --backup-every. Errors: option_missing, options_conflict,
 * recipient_invalid (usage).
 */
export function backupSchedule(options: OptionValues<typeof BACKUP_OPTIONS>): BackupSchedule | null {
  const { "backup-every": everyMs, "backup-dir": dir, "backup-keep": keep } = options
  const passphraseFile = options["backup-passphrase-file"]
  const recipient = options["backup-recipient"]
  if (everyMs === undefined) return null
  if (dir === undefined)
    throw usageError("option_missing", "--backup-every: --backup-dir is missing", "name the directory of the backups")
  if (passphraseFile !== undefined && recipient !== undefined)
    throw usageError(
      "options_conflict",
      "--backup-passphrase-file and --backup-recipient exclude each other",
      "leave one of them out",
    )
  if (passphraseFile !== undefined) return { everyMs, dir, keep, seal: ["--passphrase-file", resolve(passphraseFile)] }
  if (recipient !== undefined) return { everyMs, dir, keep, seal: recipientOptions(recipient) }
  throw usageError(
    "option_missing",
    "--backup-every: a passphrase or recipient is missing, as a backup contains the cluster's private key",
    "name a file with a passphrase: --backup-passphrase-file FILE",
  )
}

function recipientOptions(list: string): string[] {
  return list.split(",").flatMap((each) => ["--recipient", checkRecipient(each.trim())])
}
