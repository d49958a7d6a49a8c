/**
 * Replaces this process by a program inside a lab host or workload (execve), so that terminal, signals and exit status
 * are the caller's: `ovl lab exec`.
 */
import { isatty } from "node:tty"
import { OvlError } from "../../base/errors.ts"
import { isMountPoint } from "../../linux/files/mounts.ts"
import { execProgram } from "../../linux/process/exec.ts"
import { selfCommand } from "../../linux/process/self-command.ts"
import { tenantOf } from "../../model/tenants/tenant.ts"
import { describeExit, observeWorkloads } from "../cluster/startup-state.ts"
import { ownName } from "../tenants.ts"
import { hasContainer } from "../workload/container.ts"
import { findWorkload } from "../workload/find.ts"
import { WorkloadDir } from "../workload/workload-dir.ts"
import { refuseOnLabHost } from "../lock.ts"
import { LabPaths, listLabNames } from "../paths.ts"
import { enterHost, HOST_NAMESPACES, hostEnvironment } from "./enter.ts"
import { requirePower } from "./power-state.ts"
import { listHosts } from "./namespaces.ts"

/**
 * Runs `argv` in the host of that name, else in the workload, and does not return. It throws the errors of
 * `execInLabHost` and of `ovl exec`.
 */
export async function execInLab(lab: string, name: string, argv: readonly string[]): Promise<never> {
  const paths = new LabPaths(lab)
  const workload = listHosts(paths).includes(name) ? undefined : await findWorkload(paths, name)
  if (!workload) return execInLabHost(lab, name, argv)
  requirePower(paths, workload.host)
  await refuseExited(paths, name)
  const task = new WorkloadDir(paths, name).loadTask()
  if (hasContainer(task)) {
    const { engine, env, name: container } = task.container
    const terminal = isatty(0) && isatty(1) ? ["--tty"] : []
    return execProgram([engine, "exec", "--interactive", ...terminal, container, ...argv], env)
  }
  const exec = ["exec", "--interactive", "--tenant", tenantOf(workload), ownName(workload)]
  return execInLabHost(lab, workload.host, ["ovl", ...exec, "--", ...argv])
}

/**
 * Throws workload_exited with a hint that works on the machine. The hints of `ovl exec`, Docker and Podman name
 * commands that work only on the lab's hosts.
 */
async function refuseExited(paths: LabPaths, name: string): Promise<void> {
  const inFile = paths.loadTopology()?.workloads.filter((each) => each.name === name) ?? []
  const [observed] = await observeWorkloads(paths, inFile).catch(() => [])
  if (observed?.view.status !== "exited") return
  const words = `--name ${paths.lab} ${name}`
  throw new OvlError("workload_exited", `cannot enter ${name}: ${(await describeExit(observed)).text}`, {
    hint: `\`ovl lab start ${words}\` starts it again; \`ovl lab logs ${words}\` has its output`,
  })
}

/**
 * Runs `argv` inside the host and does not return. Errors: lab_not_found, host_not_found, host_incomplete, lab_inside,
 * and ExecError (exit status 126 or 127).
 */
function execInLabHost(lab: string, host: string, argv: readonly string[]): never {
  const [program, ...args] = argv
  if (program === undefined) throw new OvlError("command_missing", "lab exec: no command to run")
  // `ovl` is replaced by this program, because a source checkout has no `ovl` on the PATH.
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
  requirePower(paths, host)
  const hosts = listHosts(paths)
  if (!hosts.includes(host)) {
    const workloads = paths.loadTopology()?.workloads.map(({ name }) => name) ?? []
    const known = `its hosts: ${hosts.join(", ")}${workloads.length > 0 ? `; its workloads: ${workloads.join(", ")}` : ""}`
    throw new OvlError("host_not_found", `lab ${lab} has no host ${host}`, {
      hint: hosts.length === 0 ? "create its hosts with `ovl lab up`" : known,
    })
  }
  if (HOST_NAMESPACES.every((kind) => isMountPoint(paths.namespaceFile(host, kind)))) return paths
  throw new OvlError("host_incomplete", `host ${host} of lab ${lab} is incomplete`, {
    hint: "repair the lab with `ovl lab up`",
  })
}
