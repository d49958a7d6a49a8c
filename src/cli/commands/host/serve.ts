import { existsSync } from "node:fs"
import { dirname, join, resolve } from "node:path"
import { backupFile, PASSPHRASE_FILE_OPTION, readSecret } from "../../backup-secret.ts"
import { defineCommand } from "../../command.ts"
import type { BaseContext } from "../../context.ts"
import { NO_CONFIG_KEY } from "../../option.ts"
import { usageError } from "../../usage-error.ts"
import { runDaemon } from "../../daemon/start.ts"
import { checkKvPrefix, DAEMON_HEADINGS, DAEMON_OPTIONS, KV_PREFIX_OPTION } from "../../daemon/options.ts"

const RESTORE_OPTIONS = ["revoke-tokens", "remove-node", "passphrase-file", "replace"] as const

export const serve = defineCommand({
  path: ["serve"],
  task: "Nodes",
  summary: "Run the first server of a new cluster, in the foreground",
  details:
    "With a data directory that belongs to a cluster, it resumes as a node of that cluster. When ready, it prints the command with which other nodes join. SIGTERM stops the daemon; networks and workloads keep working.",
  isStream: true,
  examples: [
    { what: "On a host with one address", line: "ovl serve" },
    {
      what: "With a chosen underlay address and data directory",
      line: "ovl serve --advertise 192.168.1.51 --data-dir /srv/ovl",
    },
    { what: "With the store in an existing etcd", line: "ovl serve --store etcd://10.0.0.1:2379,10.0.0.2:2379/ovl" },
    {
      what: "Restore a lost cluster from a file of `ovl backup save`",
      line: "ovl serve --restore cluster.age --passphrase-file passphrase --revoke-tokens",
    },
  ],
  options: {
    ...DAEMON_OPTIONS,
    "kv-prefix": KV_PREFIX_OPTION,
    restore: {
      kind: "text",
      value: "FILE",
      config: NO_CONFIG_KEY,
      description:
        "Restore the cluster from this backup, or from the newest one in the folder `backups` of a data directory",
    },
    "passphrase-file": { ...PASSPHRASE_FILE_OPTION, config: NO_CONFIG_KEY },
    replace: {
      kind: "flag",
      commandLineOnly: true,
      description: "With --restore: stop this host's daemon, and set the data directory's identity and store aside",
    },
    "keep-tokens": {
      kind: "flag",
      variable: "OVL_SERVE_KEEP_TOKENS",
      config: NO_CONFIG_KEY,
      description: "With --restore: keep the tokens and WireGuard clients, also those revoked after the backup",
    },
    "revoke-tokens": {
      kind: "flag",
      variable: "OVL_SERVE_REVOKE_TOKENS",
      config: NO_CONFIG_KEY,
      description: "With --restore: revoke all tokens and WireGuard clients, before any request is accepted",
    },
    "remove-node": {
      kind: "list",
      value: "NAME",
      format: "node",
      variable: "OVL_SERVE_REMOVE_NODE",
      config: NO_CONFIG_KEY,
      description: "With --restore: remove this node of the backup, before it can connect",
    },
  },
  headings: {
    ...DAEMON_HEADINGS,
    "A new or restored cluster": ["kv-prefix", "restore", "keep-tokens", ...RESTORE_OPTIONS],
  },
  async run(context) {
    const { options, origins } = context
    const kvPrefix = options["kv-prefix"]
    checkKvPrefix(kvPrefix, context.sources)
    const keepsOnLine = options["keep-tokens"] && origins["keep-tokens"] === "line"
    if (options.restore === undefined)
      context.warnIgnored([...RESTORE_OPTIONS, ...(keepsOnLine ? ["keep-tokens"] : [])], "it belongs to --restore")
    else if (keepsOnLine && options["revoke-tokens"] && origins["revoke-tokens"] === "line")
      throw usageError("options_conflict", "--keep-tokens and --revoke-tokens exclude each other", "leave one out")
    const kept = options["keep-tokens"] ? "keep" : undefined
    const tokens = options["revoke-tokens"] ? "revoke" : kept
    // A daemon that starts again with a new role has the same arguments, and must not restore a second time.
    const { hasRestarted } = await import("../../../linux/process/restart.ts")
    const backup = await openRestored(
      context,
      hasRestarted() ? undefined : options.restore,
      options["passphrase-file"],
      options["data-dir"],
    )
    const choices = { tokens, removeNodes: options["remove-node"], replaces: options.replace } as const
    const restore = backup && { ...backup, ...choices }
    return runDaemon(context, { mode: "serve", options, kvPrefix, servers: [], token: null, server: true, restore })
  },
})

/**
 * Returns the backup and its secret for `--restore`, or null without that option. Errors: option_missing,
 * file_not_found, file_unreadable, passphrase_missing.
 */
async function openRestored(
  context: BaseContext,
  given: string | undefined,
  passphraseFile: string | undefined,
  dataDir: string,
) {
  if (given === undefined) return null
  const { io } = context
  const { backupsDir, KEY_FILE, listBackups } = await import("../../../daemon/backup/local-files.ts")
  const file = (await listBackups(given, context.now()))[0]?.path ?? given
  const ownKey = join(dirname(file), KEY_FILE)
  const secretFile = passphraseFile ?? (existsSync(ownKey) ? ownKey : undefined)
  const isLocal = resolve(dirname(file)) === backupsDir(dataDir)
  if (secretFile === undefined && io.stdinIsTerminal) {
    const { askPassphrase } = await import("../../io/ask-passphrase.ts")
    return { file: backupFile(file), secret: { passphrase: await askPassphrase("Passphrase: ") } }
  }
  if (secretFile === undefined)
    throw usageError(
      "option_missing",
      "serve --restore: --passphrase-file is missing",
      "name the file with the passphrase or private key of the backup",
    )
  return { file: backupFile(file), isLocal, secret: await readSecret(io, secretFile) }
}
