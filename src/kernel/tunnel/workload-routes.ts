/**
 * A workload that loses its interface on a secure network, as at every shutdown of its host, would send that network's
 * packets by its default route, in plain. An `unreachable` route beneath the interface's prevents it. The route belongs
 * to no interface and stays for the life of the namespace, since programs go on sending after a detach.
 */
import { isErrno } from "../../linux/errno.ts"
import type { NamespacePath } from "../../model/dataplane.ts"
import { NetlinkSocket, route } from "../../netlink/index.ts"

/** Every other route to the same subnet wins. */
const LAST_METRIC = 0x7fff_ffff

/** Idempotent. */
export function containSubnets(namespace: NamespacePath, subnets: readonly string[]): void {
  try {
    using socket = NetlinkSocket.open({ namespace })
    const batch = socket.batch()
    for (const dst of subnets) route.add(batch, { dst, type: "unreachable", metric: LAST_METRIC })
    // EOPNOTSUPP: an IPv6 subnet on a kernel without IPv6.
    batch.commit(["EEXIST", "EOPNOTSUPP"])
  } catch (error) {
    // The workload has ended meanwhile.
    if (!isErrno(error, "ENOENT")) throw error
  }
}
