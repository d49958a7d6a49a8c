/** `ovl __lab-command LAB`: starts in a workload's network, takes its names, and becomes the command of `ovl lab run`. */
import { existsSync } from "node:fs"
import { attachEtcMounts, openEtcMounts } from "../../agent/workload/etc-mounts.ts"
import { withHost } from "../../lab/host/enter.ts"
import { LabPaths } from "../../lab/paths.ts"
import { type EnteredWorkload, takeCommandTask } from "../../lab/run/run-command.ts"
import { becomeUser, execProgram } from "../../linux/process/exec.ts"
import { mount, mountTmpfs } from "../../linux/files/mounts.ts"
import { sethostname } from "../../linux/namespaces.ts"
import { newNamespaces } from "../../linux/process/process.ts"

/**
 * systemd-resolved replaces the target of /etc/resolv.conf in this directory, which would remove a mount over it. No
 * daemon restores the mounts of `ovl lab run`, so the directory is hidden, and the mount covers the link itself.
 */
const RESOLVED_DIRECTORY = "/run/systemd/resolve"

export function becomeCommand(lab: string): never {
  const paths = new LabPaths(lab)
  const { argv, env, umask, user, workload } = takeCommandTask(paths)
  if (workload) takeNames(paths, workload)
  process.umask(umask)
  if (user) becomeUser(user)
  return execProgram(argv, env)
}

/** Unlike `ovl exec`, this keeps the machine's files, such as the sockets in its /run. */
function takeNames(paths: LabPaths, { host, enter }: EnteredWorkload): void {
  const files = withHost(paths, host, ["mnt"], () => openEtcMounts(enter))
  newNamespaces(["mount"])
  if (existsSync(RESOLVED_DIRECTORY)) mountTmpfs(RESOLVED_DIRECTORY)
  attachEtcMounts(files)
  sethostname(enter.hostname)
  mount("sysfs", "/sys", "sysfs", 0)
}
