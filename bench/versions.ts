/** The versions of the programs that serve as references. */
import { spawnSync } from "node:child_process"

/** `name` with the first version number that `command` prints: `etcd 3.4.23`. */
export function versioned(name: string, command: string[] = [name, "--version"]): string {
  const [program = "", ...args] = command
  const { stdout } = spawnSync(program, args, { encoding: "utf8" })
  return `${name} ${/\d+\.\d+\.\d+/.exec(stdout ?? "")?.[0] ?? "(version unknown)"}`
}
