/**
 * `ovl __lab-keeper` holds the user and mount namespaces of one user's labs. It stays in the machine's network
 * namespace, where it forwards the labs' pages. Its child, the guard, holds network and UTS namespaces that stand in for
 * the machine's, to which a thread could not return. If either process is killed, the other ends all labs.
 */
import { existsSync, mkdirSync } from "node:fs"
import { basename, dirname } from "node:path"
import { messageOf } from "../../base/errors.ts"
import { closeAfter, dup2, O_PATH, O_RDWR, open } from "../../linux/libc.ts"
import { bindEntries, mountTmpfs } from "../../linux/files/mounts.ts"
import { pidAlive } from "../../linux/process/process.ts"
import { selfCommand } from "../../linux/process/self-command.ts"
import { LAB_DATA_ROOT, LAB_RUN_ROOT, saveJson } from "../paths.ts"
import { endIfUnused, endUserLabs } from "./end.ts"
import { ENTRY_FILE, KEEPER_DIR, type KeeperRecord, namespaceOf, RECORD_FILE } from "./keeper-record.ts"
import { PageForwarder } from "./page-forwarding.ts"

/** The interval at which the keeper checks that it, and each port of a page, is still needed. */
const UNUSED_CHECK_MS = 1_000
/** The guard reports its start, waits until the keeper's end closes its standard input, and runs its arguments. */
const GUARD_SCRIPT = 'echo; read -r line; exec "$@"'

/**
 * Runs the keeper for the command with the pid `starter`. When the namespaces are ready, it prints its own pid and
 * closes its output. Otherwise it prints the cause on standard error.
 */
export async function runKeeper(starter: number): Promise<number> {
  const guard = await prepare().catch((error) => void process.stderr.write(`${messageOf(error)}\n`))
  if (!guard) return 1
  await Bun.write(Bun.stdout, `${process.pid}\n`)
  const nowhere = open("/dev/null", O_RDWR)
  for (const output of [1, 2]) dup2(nowhere, output)
  const isUnused = () => (existsSync(ENTRY_FILE) ? endIfUnused() : !pidAlive(starter) && !existsSync(ENTRY_FILE))
  await new Promise((end) => {
    setInterval(() => isUnused() && end(null), UNUSED_CHECK_MS)
    void guard.exited.then(end)
  })
  endUserLabs()
  // This late use also keeps the garbage collector from closing the guard's input.
  await guard.stdin.end()
  return 0
}

async function prepare() {
  for (const root of [LAB_RUN_ROOT, LAB_DATA_ROOT]) createOwnDirectory(root)
  mkdirSync(KEEPER_DIR, { mode: 0o700 })
  const command = ["unshare", "--net", "--uts", "/bin/sh", "-c", GUARD_SCRIPT, "sh", ...selfCommand(["__lab-end"])]
  const guard = Bun.spawn(command, { stdin: "pipe", stdout: "pipe", stderr: "pipe", detached: true })
  const { done: hasFailed } = await guard.stdout.getReader().read()
  if (hasFailed) throw new Error(await new Response(guard.stderr).text())
  const pages = new PageForwarder()
  await pages.start()
  setInterval(() => pages.closePortsOfRemovedLabs(), UNUSED_CHECK_MS)
  saveJson(RECORD_FILE, {
    keeper: process.pid,
    guard: guard.pid,
    userNamespace: namespaceOf(process.pid, "user")!,
    machineNetwork: namespaceOf(process.pid, "net")!,
  } satisfies KeeperRecord)
  return guard
}

/** Creates a directory whose parent only root can write to, on a tmpfs that also shows the parent's other entries. */
function createOwnDirectory(path: string): void {
  const parent = dirname(path)
  closeAfter(open(parent, O_PATH), (covered) => {
    mountTmpfs(parent)
    bindEntries(`/proc/self/fd/${covered}`, parent, basename(path))
  })
  mkdirSync(path, { mode: 0o700 })
}
