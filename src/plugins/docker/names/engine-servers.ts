/** Finds the name servers that dockerd gives to all its containers. Docker's API does not show them. */
import { readdirSync, readFileSync, readlinkSync } from "node:fs"
import * as z from "zod"
import { tryOr } from "../../../base/errors.ts"
import { parseJson } from "../../../base/json.ts"

const DEFAULT_SETTINGS = "/etc/docker/daemon.json"
const settingsSchema = z.object({ dns: z.array(z.string()) })

/** Returns the servers of dockerd's `--dns`, or else those of its configuration file. It reads all processes. */
export function engineServers(): string[] {
  const pid = readdirSync("/proc").find((each) => tryOr(false, () => isEngine(each)))
  const words = pid === undefined ? [] : textOf(`/proc/${pid}/cmdline`).split(/[\0=]/)
  const valuesOf = (option: string) => words.filter((_, at) => words[at - 1] === option)
  const given = valuesOf("--dns").flatMap((list) => list.split(","))
  const [file = DEFAULT_SETTINGS] = valuesOf("--config-file")
  return given.length > 0 ? given : (parseJson(settingsSchema, textOf(file))?.dns ?? [])
}

/** Any user can give a process this name, and a container may run a dockerd of its own. */
function isEngine(pid: string): boolean {
  if (textOf(`/proc/${pid}/comm`) !== "dockerd\n" || !/^Uid:\s+0\s/m.test(textOf(`/proc/${pid}/status`))) return false
  return ["net", "pid"].every(
    (kind) => readlinkSync(`/proc/${pid}/ns/${kind}`) === readlinkSync(`/proc/self/ns/${kind}`),
  )
}

function textOf(path: string): string {
  return tryOr("", () => readFileSync(path, "utf8"))
}
