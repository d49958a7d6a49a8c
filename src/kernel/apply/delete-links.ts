/**
 * Deletes many links in the time of a single deletion. Each single deletion waits for the kernel's RCU readers (16 ms).
 * The deletion of a link group waits once, and groups in several namespaces wait in parallel.
 */
import { NETLINK_SEND_MAX_REQUESTS } from "../../netlink/batch.ts"
import { link, type NetlinkError, NetlinkSocket, Batch } from "../../netlink/index.ts"
import { nullOnErrno } from "../../linux/errno.ts"
import { NO_NAMESPACE, otherThanOwn } from "../../linux/namespaces.ts"
import { type LinkName, markedId } from "../../model/kernel/dataplane.ts"

/** The link group of links to be deleted. The number is `ovl` and a zero in ASCII, which no other program uses. */
const DELETION_GROUP = 0x6f_76_6c_00
const NAMES_PER_SEND_MAX = NETLINK_SEND_MAX_REQUESTS - 1
/**
 * Background sends are small, because a deletion holds the kernel's RTNL lock for milliseconds per link, and the event
 * loop's own requests wait for that lock.
 */
const NAMES_PER_BACKGROUND_SEND_MAX = 32

/** The links to delete in one namespace, with that namespace's socket. */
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
  for (const round of roundsOf(deletions, NAMES_PER_SEND_MAX)) {
    const sent = Batch.sendInParallel(round.map(batchOf))
    for (const [at, chunk] of round.entries()) {
      const refusal = sent[at]!.find(isRefusal)
      if (refusal === undefined) continue
      refusals[chunk.index] ??= refusal
      unmark(chunk)
    }
  }
  return refusals
}

/**
 * Splits the deletions into consecutive groups, in each of which a socket deletes at most `size` links. `index` is the
 * position in `deletions`.
 */
function* roundsOf(
  deletions: readonly LinkDeletions[],
  size: number,
): Generator<(LinkDeletions & { index: number })[]> {
  for (let start = 0; deletions.some(({ names }) => names.length > start); start += size) {
    yield deletions.flatMap(({ socket, names }, index) =>
      names.length > start ? { socket, index, names: names.slice(start, start + size) } : [],
    )
  }
}

function isRefusal({ errnoName }: NetlinkError): boolean {
  return errnoName !== "ENODEV"
}

/**
 * Takes links that could not be deleted out of the deletion group. Otherwise the next deletion of the group would fail
 * or delete them.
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

/** Deletes ovl's links in the namespace of a network's bridge. */
export function deleteMarkedLinks(socket: NetlinkSocket): void {
  const ours = link.list(socket).filter((one) => one.name !== "lo" && markedId(one.alias) !== null)
  deleteLinks([{ socket, names: ours.map((one) => one.name) }])
}

/**
 * Implements `Kernel.deleteInBackground`, except that the promise may reject. One send puts the links into the deletion
 * group and deletes it. The kernel completes the send even if the process is killed, so no link stays in the group.
 */
export async function deleteLinksInBackground(links: readonly LinkName[], signal?: AbortSignal): Promise<void> {
  // Yield first: a deletion holds the kernel's RTNL lock, which the rest of this turn of the event loop may need.
  await new Promise(setImmediate)
  if (signal?.aborted) return
  using sockets = new DisposableStack()
  const deletions = [...Map.groupBy(links, ({ ns }) => ns)].flatMap(([ns, ofNamespace]) => {
    const namespace = otherThanOwn(ns)
    const socket = sockets.use(nullOnErrno(NO_NAMESPACE, () => NetlinkSocket.open({ namespace })))
    return socket ? { socket, names: ofNamespace.map(({ name }) => name) } : []
  })
  for (const round of roundsOf(deletions, NAMES_PER_BACKGROUND_SEND_MAX)) {
    const sent = await Batch.sendInBackground(round.map(batchOf), signal)
    if (signal?.aborted) return
    for (const [at, chunk] of round.entries()) if (sent[at]!.some(isRefusal)) unmark(chunk)
  }
}
