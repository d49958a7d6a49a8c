/** `ovl __lab-command LAB`: takes a workload's network and names, and becomes the command of `ovl lab run`. */
import { existsSync } from "node:fs"
import { attachEtcMounts, openEtcMounts } from "../../agent/workload/etc-mounts.ts"
import { withHost } from "../../lab/host/enter.ts"
import { LabPaths } from "../../lab/paths.ts"
import { type EnteredWorkload, takeCommandTask } from "../../lab/run/run-command.ts"
import { becomeUser, execProgram } from "../../linux/exec.ts"
import { mount, mountTmpfs } from "../../linux/mounts.ts"
import { enterNetwork, openNamespace, sethostname } from "../../linux/namespaces.ts"
import { newNamespaces } from "../../linux/process.ts"

/** The C library asks the sockets in these directories before /etc/resolv.conf, and would get the machine's names. */
const RESOLVER_DIRECTORIES = ["/run/nscd", "/run/systemd/resolve", "/run/avahi-daemon"]

export function becomeCommand(lab: string): never {
  const paths = new LabPaths(lab)
  const { argv, env, umask, user, workload } = takeCommandTask(paths)
  if (workload) enterNetworkAndNames(paths, workload)
  process.umask(umask)
  if (user) becomeUser(user)
  return execProgram(argv, env)
}

/** Unlike `ovl exec`, this keeps the machine's files, such as the sockets in its /run. */
function enterNetworkAndNames(paths: LabPaths, { host, enter }: EnteredWorkload): void {
  const { files, netns } = withHost(paths, host, ["mnt"], () => {
    return { files: openEtcMounts(enter), netns: openNamespace(enter.netns) }
  })
  newNamespaces(["mount"])
  for (const directory of RESOLVER_DIRECTORIES.filter(existsSync)) mountTmpfs(directory)
  attachEtcMounts(files)
  sethostname(enter.hostname)
  enterNetwork(netns)
  mount("sysfs", "/sys", "sysfs", 0)
}
