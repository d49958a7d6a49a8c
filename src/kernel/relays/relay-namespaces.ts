/** Lists and removes the namespaces of relays. */
import { nullOnErrno } from "../../linux/errno.ts"
import { deleteNamespace, listNamespaces, NO_NAMESPACE } from "../../linux/namespaces.ts"
import { NETNS_DIRECTORY } from "../../model/kernel/dataplane.ts"
import { isRelayPath } from "../../model/relay.ts"
import { link, NetlinkSocket } from "../../netlink/index.ts"
import { deleteLinks } from "../apply/delete-links.ts"
import type { RelayDriver } from "../kernel.ts"

export const linuxRelays: RelayDriver = {
  remove(isMeant) {
    const paths = listNamespaces(NETNS_DIRECTORY)
      .map(({ path }) => path)
      .filter((path) => isRelayPath(path) && isMeant(path))
    for (const path of paths) {
      deleteFarSide(path)
      deleteNamespace(path)
    }
    return paths.map((path) => `namespace ${path}`)
  },
}

/** A process may hold the namespace, and with it a device that answers on a LAN or a port. Veth pairs end with their peers. */
function deleteFarSide(namespace: string): void {
  using socket = nullOnErrno(NO_NAMESPACE, () => NetlinkSocket.open({ namespace }))
  if (!socket) return
  const devices = link.list(socket).filter(({ kind }) => ["macvlan", "wireguard", "tun"].includes(kind ?? ""))
  const [refusal] = deleteLinks([{ socket, names: devices.map(({ name }) => name) }])
  if (refusal) throw refusal
}
