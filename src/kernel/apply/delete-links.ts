/**
 * Deletes many links in the time of one. Each single deletion waits for the kernel's readers (16 ms); the deletion of a
 * group waits once, and groups in several namespaces wait in parallel.
 */
import { NETLINK_SEND_MAX_REQUESTS } from "../../netlink/batch.ts"
import { link, type NetlinkError, type NetlinkSocket, Batch } from "../../netlink/index.ts"
import { markedId } from "../../model/dataplane.ts"

/** `ovl` and a zero in ASCII, a group number that no other program uses. */
const DELETION_GROUP = 0x6f_76_6c_00
const NAMES_PER_SEND_MAX = NETLINK_SEND_MAX_REQUESTS - 1

/** Links of one namespace. */
export interface LinkDeletions {
  socket: NetlinkSocket
  names: readonly string[]
}

/**
 * Deletes links; missing ones count as deleted. Each socket may occur once. Returns the kernel's first refusal for each
 * entry of `deletions`, null if there was none.
 */
export function deleteLinks(deletions: readonly LinkDeletions[]): (NetlinkError | null)[] {
  const refusals: (NetlinkError | null)[] = deletions.map(() => null)
  for (let start = 0; ; start += NAMES_PER_SEND_MAX) {
    const indexes = deletions.flatMap(({ names }, index) => (names.length > start ? [index] : []))
    if (indexes.length === 0) return refusals
    const chunkAt = (index: number) => ({
      socket: deletions[index]!.socket,
      names: deletions[index]!.names.slice(start, start + NAMES_PER_SEND_MAX),
    })
    const sent = Batch.sendInParallel(indexes.map((index) => batchOf(chunkAt(index))))
    for (const [at, failures] of sent.entries()) {
      const refusal = failures.find((one) => one.errnoName !== "ENODEV")
      if (refusal === undefined) continue
      refusals[indexes[at]!] ??= refusal
      unmark(chunkAt(indexes[at]!))
    }
  }
}

/**
 * Takes links that could not be deleted out of the group again; otherwise the next deletion would fail or delete them.
 */
function unmark({ socket, names }: LinkDeletions): void {
  const batch = socket.batch()
  for (const name of names) link.set(batch, name, { group: 0 })
  batch.send()
}

function batchOf({ socket, names }: LinkDeletions) {
  const batch = socket.batch()
  for (const name of names) link.set(batch, name, { group: DELETION_GROUP })
  link.delGroup(batch, DELETION_GROUP)
  return batch
}

/** Deletes ovl's links in a hidden namespace. */
export function deleteMarkedLinks(socket: NetlinkSocket): void {
  const ours = link.list(socket).filter((one) => one.name !== "lo" && markedId(one.alias) !== null)
  deleteLinks([{ socket, names: ours.map((one) => one.name) }])
}
