/**
 * Runs `ovl backup save` in a process of its own: deriving a key from a passphrase takes a second of processor time, and
 * 256 MB, during which this server could not answer the others.
 */
import { resolve } from "node:path"
import { selfCommand } from "../../linux/self-command.ts"

/** A process that hangs must not prevent all later backups. */
const SAVE_TIMEOUT_MS = 3_600_000

/** Rejects with the command's error message. */
export async function saveInChild(path: string, seal: string[], socket: string): Promise<void> {
  const args = ["backup", "save", resolve(path), "--json", "--socket", resolve(socket), ...seal]
  // Settings for manual backups, such as another passphrase file, must not apply.
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("OVL_")))
  const child = Bun.spawn(selfCommand(args), {
    cwd: "/",
    env: { ...env, OVL_CONFIG: "/dev/null" },
    timeout: SAVE_TIMEOUT_MS,
    killSignal: "SIGKILL",
    stdin: "ignore",
    stdout: "ignore",
    stderr: "pipe",
  })
  const stderr = await new Response(child.stderr).text()
  if ((await child.exited) === 0) return
  throw new Error(messageIn(stderr) || `the process ended with ${child.signalCode ?? `status ${child.exitCode}`}`)
}

/** With `--json`, an error is an object too. */
function messageIn(stderr: string): string {
  try {
    return (JSON.parse(stderr) as { error: { message: string } }).error.message
  } catch {
    return stderr.trim().split("\n").at(-1) ?? ""
  }
}
