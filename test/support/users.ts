/** A machine that ordinary users share, for labs without root. */
import { ovlCommand } from "./cluster.ts"
import { ROOT } from "./environment.ts"
import { type Background, type CommandResult, TestHost } from "./host.ts"

export const NOBODY = 65_534
/** The users' working directory, with the program and the samples. The clone itself may be closed to them. */
const SHARED = "/var/lib/shared"
const TIMEOUT_MS = 180_000

/** Returns the words that run a program as an ordinary user, for whom setuid programs have no effect. */
export function asUser(uid: number): string[] {
  return ["setpriv", `--reuid=${uid}`, `--regid=${uid}`, "--clear-groups", "--no-new-privs"]
}

/** Starts a host with a /dev/net/tun of its own, which is `open` to users as on most distributions, or `closed`. */
export async function startSharedMachine(tun: "open" | "closed"): Promise<TestHost> {
  const machine = await TestHost.start("shared")
  machine.sh(`set -e
    mkdir /run/lib && mount -t tmpfs -o mode=755 lib /run/lib && mkdir -m 1777 /run/lib/shared
    cp -r '${ovlCommand()[0]}' '${ROOT}/labs' /run/lib/shared && chmod -R a+rX /run/lib/shared
    mount --move /run/lib /var/lib
    mount -t tmpfs -o mode=755 net /dev/net && mknod -m ${tun === "open" ? 666 : 600} /dev/net/tun c 10 200`)
  return machine
}

/** A user without a home directory. Each command has a new shell, as in another terminal. */
export class User {
  constructor(
    private readonly machine: TestHost,
    private readonly uid = NOBODY,
  ) {}

  try(script: string, input?: string): CommandResult {
    return this.machine.try(this.#shell(script), { input, timeoutMs: TIMEOUT_MS })
  }

  /** Returns the trimmed output. Throws if the script fails. */
  sh(script: string, input?: string): string {
    return this.machine.run(this.#shell(script), { input, timeoutMs: TIMEOUT_MS }).trim()
  }

  start(script: string): Background {
    return this.machine.start(this.#shell(script))
  }

  /** Lists the user's processes other than zombies. */
  processes(): { pid: number; command: string }[] {
    const { stdout } = this.machine.try(`ps -ww -u ${this.uid} -o pid=,stat=,args=`)
    const rows = stdout.matchAll(/^ *(\d+) +[^Z ]\S* +(.*)$/gm)
    return Array.from(rows, ([, pid, command = ""]) => ({ pid: Number(pid), command }))
  }

  #shell(script: string): string[] {
    const env = [
      "env",
      "-C",
      SHARED,
      "HOME=/nonexistent",
      `PATH=${SHARED}:/usr/bin:/bin${this.uid ? "" : ":/usr/sbin"}`,
    ]
    return [...asUser(this.uid), ...env, "bash", "--norc", "-ec", script]
  }
}
