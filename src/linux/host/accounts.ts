/**
 * Looks users up in all of the host's databases (nsswitch.conf(5)). Child processes do the work, because a directory
 * service may block for long. Both functions reject if their process cannot start or does not end in time.
 */
import { DEFAULT_PATH } from "../process/exec.ts"

const LOOKUP_TIMEOUT_MS = 2_000

export interface Account {
  /** The user's name, or undefined if the uid has no entry. */
  name: string | undefined
  /** The names of the user's groups, including the primary one. */
  groups: string[]
}

export async function accountOf(uid: number): Promise<Account> {
  // The output has the form `uid=101(postgres) gid=103(postgres) groups=103(postgres),998(ovl)`.
  const text = await outputOf(["id", String(uid)])
  const [, name, groups = ""] = new RegExp(`^uid=${uid}\\((.*?)\\) gid=(.*)`).exec(text) ?? []
  return { name, groups: Array.from(groups.matchAll(/\d+\((.*?)\)/g), ([, group]) => group!) }
}

/** Returns the uids of those names that exist. */
export async function uidsOf(names: readonly string[]): Promise<number[]> {
  if (names.length === 0) return []
  const text = await outputOf(["getent", "passwd", "--", ...names])
  return Array.from(text.matchAll(/^[^:\n]*:[^:\n]*:(\d+):/gm), ([, uid]) => Number(uid))
}

async function outputOf(words: string[]): Promise<string> {
  const child = Bun.spawn(words, {
    env: { PATH: process.env.PATH ?? DEFAULT_PATH },
    cwd: "/",
    stdio: ["ignore", "pipe", "ignore"],
    timeout: LOOKUP_TIMEOUT_MS,
    killSignal: "SIGKILL",
  })
  const [text] = await Promise.all([new Response(child.stdout).text(), child.exited])
  if (child.signalCode !== null) throw new Error(`${words[0]} was ended by ${child.signalCode}`)
  return text
}
