/** Finds the name servers that dockerd gives to all its containers. Docker's API does not show them. */
import { readFileSync } from "node:fs"
import * as z from "zod"
import { tryOr } from "../../../base/errors.ts"
import { parseJson } from "../../../base/json.ts"
import { dockerEngines, pathInRootOf } from "../../../linux/process/process-root.ts"

const DEFAULT_SETTINGS = "/etc/docker/daemon.json"
const settingsSchema = z.object({ dns: z.array(z.string()) })

/** Returns the servers of dockerd's `--dns`, or else those of its configuration file. It reads all processes. */
export function engineServers(): string[] {
  const [pid] = dockerEngines()
  const words = pid === undefined ? [] : textOf(`/proc/${pid}/cmdline`).split(/[\0=]/)
  const valuesOf = (option: string) => words.filter((_, at) => words[at - 1] === option)
  const given = valuesOf("--dns").flatMap((list) => list.split(","))
  const [file = DEFAULT_SETTINGS] = valuesOf("--config-file")
  const settings = textOf(pid === undefined ? file : pathInRootOf(pid, file))
  return given.length > 0 ? given : (parseJson(settingsSchema, settings)?.dns ?? [])
}

function textOf(path: string): string {
  return tryOr("", () => readFileSync(path, "utf8"))
}
