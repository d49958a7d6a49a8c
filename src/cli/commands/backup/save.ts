import { asOvlError, OvlError } from "../../../base/errors.ts"
import { plural } from "../../../base/name-list.ts"
import type { StatusView } from "../../../model/nodes/node.ts"
import { PASSPHRASE_FILE_OPTION, readSeal, requireDistinctFiles } from "../../backup-secret.ts"
import { defineCommand } from "../../command.ts"
import type { Put } from "../../io/atomic-file.ts"
import { NO_CONFIG_KEY } from "../../option.ts"
import { takeStdout } from "../../preconditions.ts"
import { withProgress } from "../../render/progress.ts"

export const backupSave = defineCommand({
  path: ["backup", "save"],
  task: "Nodes",
  summary: "Save the whole cluster to an encrypted file",
  details:
    "The file contains everything that a new server needs: networks, endpoints, nodes, tokens, keys, sessions and the cluster's certificate authority, at one revision. Writes continue meanwhile. It is encrypted in the format of age(1), and readable by its owner only. An existing file is replaced when the new one is complete. `ovl serve --restore FILE` restores the cluster.",
  examples: [
    { what: "With a passphrase", line: "ovl backup save cluster.age --passphrase-file passphrase" },
    {
      what: "With a public key from `age-keygen`",
      line: "ovl backup save cluster.age --recipient age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p",
    },
  ],
  arguments: { file: { name: "FILE", description: "Output file; - is standard output" } },
  options: {
    "passphrase-file": PASSPHRASE_FILE_OPTION,
    recipient: { kind: "list", value: "KEY", description: "Encrypt to this age public key" },
    stale: {
      kind: "flag",
      variable: "OVL_BACKUP_SAVE_STALE",
      config: NO_CONFIG_KEY,
      description: "Save a server's own copy, which may lack the last changes; needs neither a leader nor etcd",
    },
  },
  async run(context) {
    const { file } = context.arguments
    const { options, io } = context
    if (file === "-") takeStdout(context, "backup")
    else requireDistinctFiles(file, options["passphrase-file"])
    const seal = await readSeal(io, { recipients: options.recipient, file: options["passphrase-file"] })
    const client = await context.client()
    const { cluster } = await client.status()
    const { sealBackup } = await import("../../../backup/encryption.ts")
    const { writeAtomically } = await import("../../io/atomic-file.ts")
    const write = async (put: Put, signal?: AbortSignal) =>
      sealBackup(await client.backup({ signal, stale: options.stale }), { seal, cluster: cluster.id, put })
    const saving = file === "-" ? write(async (bytes) => context.write(bytes)) : writeAtomically(file, write)
    const info = await withProgress(context, saving, "reading the store").catch((error) => {
      throw options.stale ? error : withCause(error, cluster)
    })
    const { asLastBackup, backupDocument } = await import("../../../backup/contents.ts")
    if (options.stale && cluster.leader === null)
      context.warn("no leader: the backup may lack the last changes, and have tokens and nodes that were removed", {
        evenIfQuiet: true,
      })
    else
      await client.recordBackup(asLastBackup(info)).catch((error) => {
        context.warn(`the backup is complete, but \`ovl status\` may not count it: ${asOvlError(error).message}`)
      })
    context.writeOutcome(
      { file, ...backupDocument(info) },
      `saved ${plural(info.networks, "network")}, ${plural(info.endpoints, "endpoint")}, ${plural(info.nodes, "node")} and ${plural(info.keys, "key")} at revision ${info.revision}`,
    )
  },
})

/**
 * Turns an unanswered backup request into `no_leader` if the cluster has no leader: a server may wait for a leader
 * until the request times out. `store` is set only if a server has answered the status request.
 */
function withCause(error: unknown, { leader, store }: StatusView["cluster"]): unknown {
  const isUnanswered = ["no_server", "connection_lost"].includes(asOvlError(error).code)
  if (!isUnanswered || leader !== null || store === undefined) return error
  return new OvlError("no_leader", "cannot save a backup: the cluster has no leader", {
    hint: "`ovl status` shows why; on a server, `ovl backup save --stale FILE` saves its own copy",
    cause: error,
  })
}
