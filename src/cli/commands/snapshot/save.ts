import { plural } from "../../../base/name-list.ts"
import type { KvClient } from "../../../client/kv.ts"
import type { SnapshotInfo } from "../../../store/store.ts"
import { defineCommand } from "../../command.ts"
import { withProgress } from "../../render/progress.ts"
import type { BaseContext } from "../../context.ts"
import { inspect, snapshotDocument } from "../../snapshot-file.ts"
import { takeStdout } from "../../preconditions.ts"
import { teeChunks } from "../../../store/snapshot/tee-chunks.ts"

export const snapshotSave = defineCommand({
  path: ["snapshot", "save"],
  task: "Keys and values",
  summary: "Save a consistent snapshot of all keys and sessions to a file",
  details:
    "Writes continue meanwhile and are not part of the snapshot. An existing file is replaced only after the new one has been checked. Values are stored unencrypted, so the file is readable by its owner only.",
  examples: [
    { what: "A backup", line: "ovl snapshot save backup.snap" },
    { what: "Compressed, on another host", line: "ovl snapshot save - | gzip | ssh other 'cat > backup.snap.gz'" },
  ],
  arguments: {
    file: { name: "FILE", description: "Output file; - is standard output" },
  },
  async run(context) {
    const { file } = context.arguments
    if (file === "-") takeStdout(context, "snapshot")
    const { kv } = await context.client()
    const info =
      file === "-" ? await toStdout(context, kv) : await withProgress(context, toFile(file, kv), "reading the store")
    context.writeOutcome(
      { file, ...snapshotDocument(info) },
      `saved ${plural(info.keys, "key")} and ${plural(info.sessions, "session")} at index ${info.revision}`,
    )
  },
})

async function toStdout(context: BaseContext, kv: KvClient): Promise<SnapshotInfo> {
  const { chunks } = await kv.saveSnapshot()
  return inspect(
    teeChunks(chunks, async (chunk) => context.write(chunk)),
    "standard output",
  )
}

async function toFile(file: string, kv: KvClient): Promise<SnapshotInfo> {
  const { writeAtomically } = await import("../../io/atomic-file.ts")
  return writeAtomically(file, async (put, signal) => {
    const { chunks } = await kv.saveSnapshot({ signal })
    return inspect(teeChunks(chunks, put), file)
  })
}
