/** Runs programs of the host, and finds out whether a program is running. */
import { existsSync } from "node:fs"
import { OvlError } from "../base/errors.ts"
import { programOf } from "../linux/process/descriptors.ts"
import { processesIn } from "../linux/namespaces.ts"

const PROGRAM_TIMEOUT_MS = 20_000

/** Standard output of a program; null if it is not installed or fails. Throws if it does not end in time. */
export function outputOf(program: string, args: string[], timeoutMs = PROGRAM_TIMEOUT_MS): string | null {
  const path =
    Bun.which(program) ?? ["/usr/sbin", "/sbin"].map((dir) => `${dir}/${program}`).find((each) => existsSync(each))
  if (path === undefined) return null
  const child = Bun.spawnSync([path, ...args], { stdout: "pipe", stderr: "ignore", timeout: timeoutMs })
  if (child.exitedDueToTimeout) {
    const command = [program, ...args].join(" ")
    throw new OvlError("internal", `\`${command}\` did not end within ${timeoutMs / 1000} s`, {
      hint: "run it yourself, then `ovl doctor` again",
    })
  }
  return child.success ? child.stdout.toString() : null
}

/** Whether a process of that name runs in this network namespace. */
export function isRunning(program: string): boolean {
  return processesIn("/proc/self/ns/net").some((pid) => programOf(pid) === program)
}
