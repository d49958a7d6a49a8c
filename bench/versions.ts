/** The programs of a row: their versions, and the check that they are the ones that have run. */
import { spawnSync } from "node:child_process"
import { readFileSync, readlinkSync, realpathSync, statSync } from "node:fs"
import { basename, join } from "node:path"
import { withDescendants } from "../src/linux/process/descriptors.ts"
import { nullOnErrno } from "../src/linux/errno.ts"
import { ROOT } from "../test/support/environment.ts"

/** The programs that are those of Debian unstable in every row, with their folders in `.cache/current`. */
const CURRENT_FOLDERS = { docker: "bin", dockerd: "sbin", containerd: "bin", etcd: "bin", "wireguard-go": "bin" }
type CurrentProgram = keyof typeof CURRENT_FOLDERS

/** `name` with the first version number that `command` prints: `etcd 3.4.23`. Throws if it prints none. */
export function versioned(name: string, command: string[] = [name, "--version"]): string {
  const [program = "", ...args] = command
  const { stdout } = spawnSync(program, args, { encoding: "utf8" })
  const version = /\d+\.\d+\.\d+/.exec(stdout ?? "")?.[0]
  if (version === undefined) throw new Error(`${command.join(" ")} prints no version`)
  return `${name} ${version}`
}

export function currentProgram(program: CurrentProgram): string {
  return join(ROOT, ".cache/current/usr", CURRENT_FOLDERS[program], program)
}

/** `name` with the version of the program. Throws unless it is running, and each of its processes is the current one. */
export function runningVersion(program: CurrentProgram, name: string = program): string {
  requireRunning(currentProgram(program))
  return versioned(name, [currentProgram(program), "--version"])
}

/**
 * Throws unless a descendant of this process runs the file, and all descendants of the file's name do. The processes of
 * test hosts are descendants. Files are compared by inode, because a host may have mounted another file at the path.
 */
export function requireRunning(file: string): void {
  const name = basename(file)
  const wanted = statSync(file)
  const isNamed = (pid: number) =>
    nullOnErrno(["ENOENT", "ESRCH"], () => readFileSync(`/proc/${pid}/comm`, "utf8")) === `${name}\n`
  // A process that has ended has no executable.
  const running = withDescendants([process.pid])
    .filter(isNamed)
    .flatMap((pid) => nullOnErrno(["ENOENT", "ESRCH"], () => executableOf(pid)) ?? [])
  if (running.length === 0) throw new Error(`no process runs ${name}`)
  const other = running.find(({ dev, ino }) => dev !== wanted.dev || ino !== wanted.ino)
  if (other) throw new Error(`${name} runs from ${other.path}, and not from ${file}`)
}

/** Returns the path of a program that ends too soon for `runningVersion`. Throws unless the PATH leads to the current one. */
export function requireOnPath(program: CurrentProgram): string {
  const found = Bun.which(program)
  const wanted = currentProgram(program)
  if (found === null || realpathSync(found) !== realpathSync(wanted))
    throw new Error(`${program} on the PATH is ${found ?? "missing"}, and not ${wanted}`)
  return found
}

function executableOf(pid: number): { path: string; dev: number; ino: number } {
  const { dev, ino } = statSync(`/proc/${pid}/exe`)
  return { path: readlinkSync(`/proc/${pid}/exe`), dev, ino }
}
