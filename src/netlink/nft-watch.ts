/** Reports changes of this namespace's nf_tables at once, as `nft monitor` does. */
import { readDatagrams } from "../linux/runtime/readable.ts"
import { setsockopt } from "../linux/net/sockets.ts"
import { NETLINK_ADD_MEMBERSHIP, NETLINK_NETFILTER, NFNLGRP_NFTABLES, SOL_NETLINK } from "./constants.ts"
import { forEachMessage } from "./message.ts"
import { DELETE_RULE, LINGER_MS } from "./nfnetlink.ts"
import { openNetlink } from "./socket.ts"

/**
 * Calls `onChange` for changed tables, chains and rules, but not for sets and their elements. If `isLost` is true,
 * notifications were lost and the watch has ended. Returns a function that ends the watch. Throws `LinuxError`.
 */
export function watchRules(onChange: (isLost: boolean) => void): () => void {
  const fd = openNetlink(NETLINK_NETFILTER, undefined, (opened) => {
    setsockopt(opened, SOL_NETLINK, NETLINK_ADD_MEMBERSHIP, NFNLGRP_NFTABLES)
    return opened
  })
  let isEnded = false
  const report = (isLost: boolean) => isEnded || onChange(isLost)
  const onDatagram = (bytes: Uint8Array) =>
    forEachMessage(bytes, bytes.length, ({ type }) => {
      if ((type & 0xff) <= DELETE_RULE) report(false)
    })
  const reader = readDatagrams(fd, { onDatagram, onFailed: () => report(true) })
  return () => {
    isEnded = true
    setTimeout(() => reader.close(), LINGER_MS).unref()
  }
}
