/** Settings of a container's network namespace besides interfaces and names. They need no cleanup. */
import { link, NetlinkSocket } from "../../netlink/index.ts"

/** Nomad leaves this to the network's plugins. */
export function setLoopbackUp(netns: string): void {
  using socket = NetlinkSocket.open({ namespace: netns })
  link.set(socket, "lo", { up: true })
}
