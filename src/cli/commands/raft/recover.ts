import { OvlError } from "../../../base/errors.ts"
import { plural } from "../../../base/name-list.ts"
import type { RecoveryPreview } from "../../../model/store/raft.ts"
import { defineCommand } from "../../command.ts"
import { NO_CONFIG_KEY } from "../../option.ts"
import { withProgress } from "../../render/progress.ts"
import type { BaseContext } from "../../context.ts"
import { DATA_DIR_OPTION } from "../../daemon/options.ts"
import { alignedFacts } from "../../render/text.ts"
import { requireRoot } from "../../preconditions.ts"
import { usageError } from "../../usage-error.ts"

type RecoverContext = BaseContext & { options: { "data-dir": string } }

export const raftRecover = defineCommand({
  path: ["raft", "recover"],
  task: "Nodes",
  summary: "Continue with one server after a permanent loss of quorum",
  details:
    "Run it on ONE remaining server: the one with the highest last entry, by term, then by index. Without --yes it prints that entry and changes nothing. With --yes the server becomes the only one, commits every entry in its log, and removes the other servers. Those stop serving if they return, and keep their workloads when they join again with a new token. Acknowledged writes that only the lost servers had are lost. Without a running daemon it works on the data directory. A cluster whose store is in etcd needs no recovery, and refuses it.",
  examples: [
    { what: "Show the last entry and what would be removed", line: "ovl raft recover" },
    { what: "Recover", line: "ovl raft recover --yes" },
  ],
  options: {
    yes: {
      kind: "flag",
      short: "y",
      config: NO_CONFIG_KEY,
      description: "Recover, instead of only showing the effect",
    },
    "data-dir": DATA_DIR_OPTION,
  },
  async run(context) {
    const confirm = context.options.yes
    const preview = await withProgress(context, requestRecovery(context, confirm), "reading the store")
    context.writeResult(preview, () => previewText(preview))
    if (!preview.recovered)
      throw usageError(
        "confirmation_missing",
        "raft recover: nothing was changed: recovery cannot be undone",
        "compare the last entry of all remaining servers; then, on the one with the highest: ovl raft recover --yes",
      )
    context.notice(`${preview.node} is the only server now; add others with \`ovl node add --server USER@HOST...\``)
  },
})

/** Asks the daemon of this node, or reads its data directory if no daemon runs. */
async function requestRecovery(context: RecoverContext, confirm: boolean): Promise<RecoveryPreview> {
  try {
    const preview = await (await context.client()).recover({ confirm })
    context.warnIgnored(["data-dir"], `a daemon runs, so this concerns its server ${preview.node}`)
    return preview
  } catch (thrown) {
    if (!(thrown instanceof OvlError) || thrown.code !== "no_daemon") throw thrown
  }
  requireRoot(context.io, "raft recover", "to open the data directory without a daemon")
  const dataDir = context.options["data-dir"]
  const { importStore } = await import("../../daemon/unpack-directory.ts")
  const { recoverOffline } = await importStore(
    context.settings.runDir,
    dataDir,
    () => import("../../../daemon/recovery/recover-offline.ts"),
  )
  return recoverOffline({ dataDir, confirm })
}

function previewText(preview: RecoveryPreview): string {
  const { node, lastTerm, lastIndex, commit, undecided, lastContactMs, removed, recovered } = preview
  const contact =
    lastContactMs === null ? "never since this server started" : `${Math.round(lastContactMs / 1_000)} s ago`
  return alignedFacts([
    ["server", node],
    ["last entry", `term ${lastTerm}, index ${lastIndex}`],
    ["committed", `up to index ${commit}`],
    ["to commit", `${plural(undecided, "entry").replace("entrys", "entries")}, perhaps never committed by the cluster`],
    ["leader heard", `${contact}: later writes on other servers are lost`],
    [recovered ? "removed" : "to remove", removed.length > 0 ? removed.join(", ") : "no other server"],
  ])
}
