/** The user that is connected to a Unix socket of this process. Bun does not expose the connection of a request. */
import { readFileSync } from "node:fs"
import { tryOr } from "../base/errors.ts"
import { descriptorsOfEpoll, epollInstances } from "./descriptors.ts"
import { getsockname, peerCredentials } from "./sockets.ts"

/** Beyond this number of descriptors the search would delay requests. */
const DESCRIPTORS_MAX = 1_024
/** `struct sockaddr_un`: the family, and 108 bytes for the path. */
const ADDRESS_BYTES = 110

/** By the path of a socket: the event loops that listen on it. They last as long as the process. */
const eventLoops = new Map<string, number[]>()

/**
 * Call when a request arrives, before any `await`: its connection is then one that the event loop waits for. Undefined
 * while several users are connected, or none from another process.
 */
export function userOfSocket(path: string): string | undefined {
  if (!eventLoops.get(path)?.length)
    eventLoops.set(
      path,
      epollInstances().filter((epoll) => listensOn(epoll, path)),
    )
  const descriptors = eventLoops.get(path)!.flatMap(descriptorsOfEpoll)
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

function listensOn(epoll: number, path: string): boolean {
  return descriptorsOfEpoll(epoll).some((fd) => peerCredentials(fd) !== null && pathOfSocket(fd) === path)
}

function pathOfSocket(fd: number): string {
  const path = Buffer.from(getsockname(fd, ADDRESS_BYTES)).subarray(2)
  const end = path.indexOf(0)
  return path.toString("utf8", 0, end < 0 ? path.length : end)
}

/** The name in /etc/passwd (passwd(5)), else the number. */
function userName(uid: number): string {
  const passwd = tryOr("", () => readFileSync("/etc/passwd", "utf8"))
  return new RegExp(`^([^:\\n]+):[^:\\n]*:${uid}:`, "m").exec(passwd)?.[1] ?? String(uid)
}
