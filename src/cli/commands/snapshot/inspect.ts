import { defineCommand } from "../../command.ts"
import { relativeTime, alignedFacts } from "../../render/text.ts"
import { inspect, snapshotDocument, snapshotSource } from "../../snapshot-file.ts"

export const snapshotInspect = defineCommand({
  path: ["snapshot", "inspect"],
  task: "Keys and values",
  summary: "Check a snapshot file and show what it contains",
  details: "Checks format and checksum of the whole file. Requires no daemon.",
  examples: [
    { what: "Check a backup", line: "ovl snapshot inspect backup.snap" },
    { what: "Only the number of keys", line: "ovl snapshot inspect backup.snap --json | jq .keys" },
  ],
  arguments: {
    file: { name: "FILE", description: "A snapshot; - is standard input" },
  },
  async run(context) {
    const { file } = context.arguments
    const source = snapshotSource(context.io, file)
    const info = await inspect(source instanceof Blob ? source.stream() : source, file)
    context.writeResult(snapshotDocument(info), () => {
      const time = new Date(info.time).toISOString()
      return alignedFacts([
        ["index", String(info.revision)],
        ["made", `${time} (${relativeTime(time, context.now())})`],
        ["keys", String(info.keys)],
        ["sessions", String(info.sessions)],
        ["size", `${info.bytes} bytes`],
        ["checksum", context.style.good("right")],
      ])
    })
  },
})
