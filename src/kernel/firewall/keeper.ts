/**
 * The socket that owns the tables which outlast `nft flush ruleset`. A flush skips such a table (Linux 5.12), but the
 * table ends with its socket. So a sleeping process, the keeper, holds the socket too, and the next daemon takes it back.
 */
import { readFileSync, statSync } from "node:fs"
import { messageOf, tryOr } from "../../base/errors.ts"
import { processesIn } from "../../linux/namespaces.ts"
import { copyDescriptor, kill, pidAlive, processStartTime, SIGKILL } from "../../linux/process/process.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { newProblem, type Problem } from "../../model/problem.ts"
import { NetfilterSocket } from "../../netlink/nfnetlink.ts"

/** The duration is "ovlk" in ASCII, and tells the keeper from other processes. */
const COMMAND = ["sleep", "1870031979"]
const SOCKET_FD = 3

/** The copy of the filter of limited nodes. */
export const KEPT_SENDERS_TABLE = "ovl-keep-limited"

interface KeeperProcess {
  pid: number
  startTime: number | undefined
}

export class Keeper {
  #socket: NetfilterSocket | null = null
  /** Undefined until the processes have been searched for the keeper of a former daemon. */
  #process: KeeperProcess | null | undefined
  /** Why the last start of a keeper has failed. */
  #failure: string | null = null

  /** Returns the socket, and starts a keeper unless one runs. On a host without `sleep`, the tables end with the daemon. */
  socket(): NetfilterSocket {
    this.#socket = this.existingSocket() ?? NetfilterSocket.open(HOST_NAMESPACE)
    if (!this.#runs()) this.#start(this.#socket)
    return this.#socket
  }

  problems(): Problem[] {
    if (this.#socket === null || this.#failure === null) return []
    const message = `a flush of the firewall while the daemon is stopped would open what ovl restricts: cannot start \`${COMMAND[0]}\`: ${this.#failure}`
    const hint = "install `sleep` in the daemon's PATH, or raise its limit of processes; ovl tries again by itself"
    return [newProblem("keeper_not_running", { message, hint })]
  }

  /** Returns the socket of this daemon or of a former one, or null if there is none. */
  existingSocket(): NetfilterSocket | null {
    if (this.#process !== undefined) return this.#socket
    this.#process = find()
    const pid = this.#process?.pid
    if (pid === undefined) return null
    this.#socket = tryOr(null, () => new NetfilterSocket(copyDescriptor(pid, SOCKET_FD)))
    // Nobody could change the tables of a keeper whose socket cannot be taken.
    if (this.#socket === null) this.end()
    return this.#socket
  }

  /** Ends the keeper. The kernel removes its tables a moment later. */
  end(): void {
    this.existingSocket()
    if (this.#runs()) kill(this.#process!.pid, SIGKILL)
    this.#process = null
    this.leave()
  }

  /** Leaves the tables to the keeper. */
  leave(): void {
    this.#socket?.release()
    this.#socket = null
  }

  #start({ fd }: NetfilterSocket): void {
    try {
      this.#process = start(fd)
      this.#failure = null
    } catch (error) {
      this.#process = null
      this.#failure = messageOf(error)
    }
  }

  #runs(): boolean {
    return this.#process != null && pidAlive(this.#process.pid, this.#process.startTime)
  }
}

function start(fd: number): KeeperProcess {
  const child = Bun.spawn(COMMAND, { stdio: ["ignore", "ignore", "ignore", fd], cwd: "/", detached: true, env: {} })
  child.unref()
  return identify(child.pid)
}

/** Finds the keeper in this network namespace. Another user's process with the same command is none. */
function find(): KeeperProcess | null {
  const isKeeper = (pid: number) =>
    readFileSync(`/proc/${pid}/cmdline`, "utf8") === `${COMMAND.join("\0")}\0` &&
    statSync(`/proc/${pid}`).uid === process.geteuid!()
  const pid = processesIn("/proc/thread-self/ns/net").find((each) => tryOr(false, () => isKeeper(each)))
  return pid === undefined ? null : identify(pid)
}

function identify(pid: number): KeeperProcess {
  return { pid, startTime: processStartTime(pid) ?? undefined }
}
