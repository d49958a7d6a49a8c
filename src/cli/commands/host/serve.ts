import { backupFile, PASSPHRASE_FILE_OPTION, readSecret } from "../../backup-secret.ts"
import { defineCommand } from "../../command.ts"
import type { Io } from "../../io/io.ts"
import { NO_CONFIG_KEY } from "../../option.ts"
import { usageError } from "../../usage-error.ts"
import { runDaemon } from "../../daemon/start.ts"
import { checkKvPrefix, DAEMON_HEADINGS, DAEMON_OPTIONS, KV_PREFIX_OPTION } from "../../daemon/options.ts"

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
      line: "ovl serve --restore cluster.age --passphrase-file passphrase",
    },
  ],
  options: {
    ...DAEMON_OPTIONS,
    "kv-prefix": KV_PREFIX_OPTION,
    restore: {
      kind: "text",
      value: "FILE",
      config: NO_CONFIG_KEY,
      description: "Restore the cluster from this backup; the data directory must be empty",
    },
    "passphrase-file": { ...PASSPHRASE_FILE_OPTION, config: NO_CONFIG_KEY },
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
    "A new or restored cluster": ["kv-prefix", "restore", "passphrase-file", "revoke-tokens", "remove-node"],
  },
  async run(context) {
    const { options } = context
    const kvPrefix = options["kv-prefix"]
    checkKvPrefix(kvPrefix, context.sources)
    if (options.restore === undefined)
      context.warnIgnored(["passphrase-file", "revoke-tokens", "remove-node"], "it belongs to --restore")
    const backup = await restoreRequest(context.io, options.restore, options["passphrase-file"])
    const restore = backup && { ...backup, revokeTokens: options["revoke-tokens"], removeNodes: options["remove-node"] }
    return runDaemon(context, { mode: "serve", options, kvPrefix, servers: [], token: null, server: true, restore })
  },
})

/**
 * Returns the backup and its secret for `--restore`, or null without that option. Errors: option_missing,
 * file_not_found, file_unreadable, passphrase_missing.
 */
async function restoreRequest(io: Io, file: string | undefined, secretFile: string | undefined) {
  if (file === undefined) return null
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
  return { file: backupFile(file), secret: await readSecret(io, secretFile) }
}
