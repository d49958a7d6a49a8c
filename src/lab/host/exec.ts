/**
 * Replaces this process by a program inside a lab host (execve), so that terminal, signals and exit status are the
 * caller's: `ovl lab exec`.
 */
import { OvlError } from "../../base/errors.ts"
import { isMountPoint } from "../../linux/mounts.ts"
import { execProgram } from "../../linux/exec.ts"
import { selfCommand } from "../../linux/self-command.ts"
import { refuseOnLabHost } from "../lock.ts"
import { LabPaths, listLabNames } from "../paths.ts"
import { enterHost, HOST_NAMESPACES, hostEnvironment } from "./enter.ts"
import { listHosts } from "./namespaces.ts"

/**
 * Runs `argv` inside the host and does not return. Errors: lab_not_found, host_not_found, host_incomplete, lab_inside,
 * and ExecError (exit status 126 or 127).
 */
export function execInLabHost(lab: string, host: string, argv: readonly string[]): never {
  const [program, ...args] = argv
  if (program === undefined) throw new OvlError("command_missing", "lab exec: no command to run")
  // Run from a source checkout, there is no `ovl` on the PATH.
  const command = program === "ovl" ? selfCommand(args) : [program, ...args]
  const paths = existingHost(lab, host)
  const env = hostEnvironment(paths, host, process.env)
  enterHost(paths, host)
  return execProgram(command as [string, ...string[]], env)
}

function existingHost(lab: string, host: string): LabPaths {
  refuseOnLabHost()
  if (!listLabNames().includes(lab))
    throw new OvlError("lab_not_found", `no lab ${lab}`, { hint: "`ovl lab ls` lists them" })
  const paths = new LabPaths(lab)
  const hosts = listHosts(paths)
  if (!hosts.includes(host))
    throw new OvlError("host_not_found", `lab ${lab} has no host ${host}`, {
      hint: hosts.length === 0 ? "create its hosts with `ovl lab up`" : `its hosts: ${hosts.join(", ")}`,
    })
  if (HOST_NAMESPACES.every((kind) => isMountPoint(paths.namespaceFile(host, kind)))) return paths
  throw new OvlError("host_incomplete", `host ${host} of lab ${lab} is incomplete`, {
    hint: "repair the lab with `ovl lab up`",
  })
}
