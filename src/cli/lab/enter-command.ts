/** `ovl __lab-command LAB`: starts in a workload's network, takes its names, and becomes the command of `ovl lab run`. */
import { existsSync } from "node:fs"
import { attachEtcMounts, openEtcMounts } from "../../agent/workload/etc-mounts.ts"
import { withHost } from "../../lab/host/enter.ts"
import { LabPaths } from "../../lab/paths.ts"
import { type EnteredWorkload, takeCommandTask } from "../../lab/run/run-command.ts"
import { becomeUser, execProgram } from "../../linux/exec.ts"
import { mount, mountTmpfs } from "../../linux/mounts.ts"
import { sethostname } from "../../linux/namespaces.ts"
import { newNamespaces } from "../../linux/process.ts"

/** The C library asks the sockets in these directories before /etc/resolv.conf, and would get the machine's names. */
const RESOLVER_DIRECTORIES = ["/run/nscd", "/run/systemd/resolve", "/run/avahi-daemon"]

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
  for (const directory of RESOLVER_DIRECTORIES.filter(existsSync)) mountTmpfs(directory)
  attachEtcMounts(files)
  sethostname(enter.hostname)
  mount("sysfs", "/sys", "sysfs", 0)
}
