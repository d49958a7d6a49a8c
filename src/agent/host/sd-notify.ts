/**
 * Notifies the service manager: ready, status, stopping, watchdog. Each is one datagram to the socket in NOTIFY_SOCKET
 * (sd_notify(3), sd_watchdog_enabled(3)).
 */
import { type Clock, Timer } from "../../base/clock.ts"
import { close } from "../../linux/libc.ts"
import { AF_UNIX, MSG_DONTWAIT, SOCK_CLOEXEC, SOCK_DGRAM, sendto, socket } from "../../linux/net/sockets.ts"
import { isShuttingDown } from "../../linux/host/shutdown.ts"

const US_PER_MS = 1_000
/** How long systemd may take to tell its state. It is busy during a shutdown. */
const STATE_TIMEOUT_MS = 10_000

export interface ServiceManager {
  /** Reports that the daemon is ready. `status` is one line for `systemctl status`. */
  ready(status: string): void
  stopping(): void
  isHostShuttingDown(): boolean
  /** Keeps the manager from killing the stopping daemon for this long from now. */
  extendTimeout(ms: number): void
  /**
   * Sends a watchdog notification at half of the interval that the manager has set. If the event loop stalls, none is
   * sent and the manager restarts the daemon. Returns a function that stops it.
   */
  watch(clock: Clock): () => void
}

const VARIABLES = ["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"]

/**
 * Returns the interface to the service manager, whose methods never throw and do nothing without a manager. Removes the
 * manager's variables from `env`, so that child processes do not notify the manager.
 */
export function serviceManager(env: Record<string, string | undefined>, pid: number): ServiceManager {
  const path = env.NOTIFY_SOCKET
  const intervalMs = watchdogMs(env, pid) / 2
  for (const name of VARIABLES) delete env[name]
  const notify = (lines: string, flags = MSG_DONTWAIT) => {
    if (path) send(path, lines, flags)
  }
  return {
    // `READY=1` and an extension must arrive, so they block until the manager has read enough. The others are dropped
    // if the socket is full, so that they cannot block the event loop.
    ready: (status) => notify(`READY=1\nSTATUS=${status.replaceAll("\n", " ")}\n`, 0),
    stopping: () => notify("STOPPING=1\nSTATUS=stopping; existing traffic continues\n"),
    isHostShuttingDown: () => Boolean(path) && isShuttingDown(STATE_TIMEOUT_MS),
    extendTimeout: (ms) => notify(`EXTEND_TIMEOUT_USEC=${ms * US_PER_MS}\n`, 0),
    watch(clock) {
      if (!path || !(intervalMs > 0)) return () => {}
      const keepAlive = () => notify("WATCHDOG=1\n")
      const timer = new Timer(clock, keepAlive)
      keepAlive()
      timer.repeat(intervalMs)
      return () => timer.close()
    },
  }
}

/** Returns the watchdog's timeout in milliseconds; 0 if no watchdog is set, or if it is for another process. */
function watchdogMs(env: Record<string, string | undefined>, pid: number): number {
  const { WATCHDOG_USEC = "", WATCHDOG_PID = "" } = env
  if (WATCHDOG_PID !== "" && WATCHDOG_PID !== String(pid)) return 0
  return /^\d{1,15}$/.test(WATCHDOG_USEC) ? Number(WATCHDOG_USEC) / US_PER_MS : 0
}

function send(path: string, lines: string, flags: number): void {
  // struct sockaddr_un: the family, then the path. A leading `@` stands for the zero byte of the abstract namespace.
  const name = new TextEncoder().encode(path.startsWith("@") ? `\0${path.slice(1)}` : `${path}\0`)
  const address = new Uint8Array(2 + name.length)
  new DataView(address.buffer).setUint16(0, AF_UNIX, true)
  address.set(name, 2)
  const fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0)
  try {
    sendto(fd, new TextEncoder().encode(lines), address, flags)
  } catch {
    // Ignore the error: the service manager is gone or does not read its socket.
  } finally {
    close(fd)
  }
}
