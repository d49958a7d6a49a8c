import { defineCommand } from "../../command.ts"
import { variableOfLab } from "../../lab/fault-options.ts"
import { LAB_OPTIONS } from "../../lab/options.ts"
import { controlOf, LAB_WORKLOADS } from "../../lab/workload-options.ts"
import { NO_CONFIG_KEY } from "../../option.ts"
import { usageError } from "../../usage-error.ts"
import { LOG_OPTIONS } from "../workload/logs.ts"

/** A longer line is broken, so that a log without line ends is not collected in memory. */
const LINE_MAX_CHARS = 65_536

type Log = { name: string; chunks: AsyncIterable<Uint8Array> }

export const labLogs = defineCommand({
  path: ["lab", "logs"],
  task: "Labs on this machine",
  summary: "Show the output of workloads of a lab",
  details:
    "Without a name, shows all workloads of the lab's file. Unless exactly one is named, each line begins with its workload.",
  isStream: true,
  examples: [
    { what: "The whole log of one", line: "ovl lab logs e1" },
    { what: "The last ten lines of each, then new ones", line: "ovl lab logs -f --tail 10" },
  ],
  arguments: { names: { ...LAB_WORKLOADS.names, optional: true } },
  options: {
    ...LAB_OPTIONS,
    follow: { ...LOG_OPTIONS.follow, config: NO_CONFIG_KEY, variable: variableOfLab("logs", "follow") },
    tail: { ...LOG_OPTIONS.tail, config: NO_CONFIG_KEY, variable: variableOfLab("logs", "tail") },
  },
  async run(context) {
    const { follow, tail } = context.options
    if (context.settings.json && follow)
      throw usageError("json_endless", "lab logs: --json and --follow exclude each other", "leave out one of them")
    const control = await controlOf(context.options.name)
    const given = context.arguments.names
    const names = given.length > 0 ? given : control.namesInFile
    const logs = await Promise.all(
      names.map(async (name) => ({ name, chunks: await control.logs(name, { follow, tail }) })),
    )
    if (context.settings.json) return context.writeJson(await Promise.all(logs.map(asJson)))
    const width = Math.max(...names.map(({ length }) => length))
    const show = async ({ name, chunks }: Log) => {
      const output = given.length === 1 ? chunks : withPrefix(`${name.padEnd(width)} | `, chunks)
      for await (const part of output) context.write(part)
    }
    if (follow) await Promise.all(logs.map(show))
    else for (const log of logs) await show(log)
  },
})

async function asJson({ name, chunks }: Log) {
  return { name, text: Buffer.concat(await Array.fromAsync(chunks)).toString() }
}

/** Yields whole lines only, so that the lines of several logs do not mix. */
async function* withPrefix(prefix: string, chunks: Log["chunks"]): AsyncGenerator<string> {
  const decoder = new TextDecoder()
  let rest = ""
  for await (const chunk of chunks) {
    const lines = (rest + decoder.decode(chunk, { stream: true })).split("\n")
    rest = lines.at(-1)!.length > LINE_MAX_CHARS ? "" : lines.pop()!
    yield lines.map((line) => `${prefix}${line}\n`).join("")
  }
  if (rest !== "") yield `${prefix}${rest}\n`
}
