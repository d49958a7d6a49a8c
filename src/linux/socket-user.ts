/** The user that is connected to a Unix socket of this process. Bun does not expose the connection of a request. */
import { readdirSync, readFileSync } from "node:fs"
import { getsockname, POLLNVAL, POLLOUT, POLLWRBAND, peerCredentials, pollAll } from "./libc.ts"

/** Beyond this number of descriptors the search would delay requests. */
const DESCRIPTORS_MAX = 1_024
/** A larger descriptor table is listed: it never shrinks, and may be almost empty. */
const POLLED_SLOTS_MAX = 4_096
/** `struct sockaddr_un`: the family, and 108 bytes for the path. */
const ADDRESS_BYTES = 110

/** Undefined while several users are connected, or none from another process. */
export function userOfSocket(path: string): string | undefined {
  const descriptors = possibleSockets()
  if (descriptors.length > DESCRIPTORS_MAX) return undefined
  const uids = new Set<number>()
  for (const fd of descriptors) {
    const peer = peerCredentials(fd)
    // The listening socket has the credentials of this process.
    if (peer && peer.pid !== process.pid && pathOfSocket(fd) === path) uids.add(peer.uid)
  }
  const [uid] = uids
  return uid !== undefined && uids.size === 1 ? userName(uid) : undefined
}

/** One poll(2) of the whole descriptor table is much faster than a listing of /proc/self/fd, and rules out files. */
function possibleSockets(): number[] {
  const slots = Number(/^FDSize:\s*(\d+)/m.exec(readFileSync("/proc/self/status", "latin1"))?.[1])
  // A Unix socket reports both events or neither (unix_poll, net/unix/af_unix.c), a file only the first.
  const isPossible = (events: number) => events !== POLLNVAL && events !== POLLOUT
  const polled = slots <= POLLED_SLOTS_MAX ? pollAll(slots, POLLOUT | POLLWRBAND, isPossible) : null
  return polled ?? readdirSync("/proc/self/fd").map(Number)
}

function pathOfSocket(fd: number): string {
  const path = Buffer.from(getsockname(fd, ADDRESS_BYTES)).subarray(2)
  const end = path.indexOf(0)
  return path.toString("utf8", 0, end < 0 ? path.length : end)
}

/** The name in /etc/passwd (passwd(5)), else the number. */
function userName(uid: number): string {
  try {
    return new RegExp(`^([^:\\n]+):[^:\\n]*:${uid}:`, "m").exec(readFileSync("/etc/passwd", "utf8"))?.[1] ?? String(uid)
  } catch {
    return String(uid)
  }
}
