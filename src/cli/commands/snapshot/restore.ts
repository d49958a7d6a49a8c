import { plural } from "../../../base/name-list.ts"
import { defineCommand } from "../../command.ts"
import { withProgress } from "../../render/progress.ts"
import { inspect, snapshotDocument, snapshotSource } from "../../snapshot-file.ts"

export const snapshotRestore = defineCommand({
  path: ["snapshot", "restore"],
  task: "Keys and values",
  summary: "Replace all keys and sessions with those of a snapshot",
  details:
    "Replaces all of them or, on any error, none. Wakes all watchers; indexes keep increasing. Networks and endpoints are not changed.",
  examples: [
    { what: "From a backup", line: "ovl snapshot restore backup.snap" },
    { what: "A compressed one", line: "zcat backup.snap.gz | ovl snapshot restore -" },
  ],
  arguments: {
    file: { name: "FILE", description: "A snapshot; - is standard input" },
  },
  async run(context) {
    const { file } = context.arguments
    const source = snapshotSource(context.io, file)
    // A file can be read twice, so it is checked here first. Standard input is checked by the daemon only.
    const info = source instanceof Blob ? await inspect(source.stream(), file) : null
    const { kv } = await context.client()
    await withProgress(context, kv.restoreSnapshot(source), "restoring")
    context.writeOutcome(
      { file, restored: true, ...(info ? snapshotDocument(info) : {}) },
      info ? `restored ${plural(info.keys, "key")} and ${plural(info.sessions, "session")}` : "restored the snapshot",
    )
  },
})
