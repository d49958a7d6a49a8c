/**
 * Manages the WireGuard device in the namespace of WireGuard clients. The device is created from the host's namespace,
 * so its UDP socket is the host's, as that of a VXLAN device is. The namespace thus needs no egress interface, and
 * packets can leave it only by the clients' own interfaces.
 */
import { OvlError } from "../../base/errors.ts"
import { isErrno, nullOnErrno } from "../../linux/errno.ts"
import { closeAfter } from "../../linux/libc.ts"
import { isNamespace, listNamespaces, NO_NAMESPACE, openNamespace } from "../../linux/namespaces.ts"
import { hostPrefix } from "../../model/addresses/ip.ts"
import { isDaemonNamespace } from "../../model/endpoints/daemon-namespaces.ts"
import { mark, NETNS_DIRECTORY } from "../../model/kernel/dataplane.ts"
import { portTaken } from "../../model/ports/port-mapping.ts"
import { type ObservedDevice, type PeerChange, wireguardMissing } from "../../model/tunnel/wireguard.ts"
import {
  CLIENT_DEVICE_PREFIX,
  type ClientDevice,
  udpPort,
  type ClientNamespaceState,
} from "../../model/wireguard/client-namespace.ts"
import { type Link, link, NetlinkSocket } from "../../netlink/index.ts"
import type { ClientNamespaceDriver } from "../kernel.ts"
import { availableImplementation, controlOf } from "../tunnel/wireguard.ts"
import * as userspace from "../tunnel/wireguard-go.ts"
import { ensureRouting } from "./client-routing.ts"

const DEVICE_MARK = mark("wireguard")

export const linuxClientNamespaces: ClientNamespaceDriver = {
  route: ensureRouting,

  async ensureDevice(wireguard) {
    const isMissing = findLink(wireguard) === null
    if (isMissing) await createLink(wireguard)
    if (findLink(wireguard)?.up) return []
    const found = setUp(wireguard)
    if (found.kind === "tun") await userspace.awaitPort(wireguard.device)
    return [`link ${wireguard.device}`]
  },

  async configure(state, privateKey) {
    const control = controlOf(requireLink(state), state.ns)
    const observed = await control.read()
    const peers = peerChanges(observed, state)
    // The peers are written first, so that a failure to get the port cannot leave a detached client connected.
    if (peers.length > 0) await control.configure({ peers })
    if (observed.privateKey !== privateKey) await control.configure({ privateKey, peers: [] })
    if (observed.port !== state.port)
      await control.configure({ port: state.port, peers: [] }).catch((error) => {
        throw isErrno(error, "EADDRINUSE") ? portTaken(udpPort(state.port), "a program of this host") : error
      })
    const differs = {
      peers: peers.length > 0,
      key: observed.privateKey !== privateKey,
      port: observed.port !== state.port,
    }
    return Object.entries(differs).flatMap(([part, isWrong]) => (isWrong ? `${part} of ${state.device}` : []))
  },

  read: async (wireguard) => controlOf(requireLink(wireguard), wireguard.ns).read(),

  async awaitRemoval({ device }) {
    await userspace.awaitExit(device)
    userspace.removeSocket(device)
  },
}

/** Returns the names of the clients' devices that wireguard-go serves. Each has a control socket on the host. */
export function userspaceDevices(): string[] {
  const isOfClients = (name: string) => isDaemonNamespace(`${NETNS_DIRECTORY}/${name}`, ["wireguard"])
  return listNamespaces(NETNS_DIRECTORY, isOfClients).flatMap(({ path }) => {
    using socket = nullOnErrno(NO_NAMESPACE, () => NetlinkSocket.open({ namespace: path }))
    return socket ? link.list(socket).flatMap(({ kind, name }) => (kind === "tun" ? name : [])) : []
  })
}

function findLink({ ns, device }: ClientDevice): Link | null {
  if (!isNamespace(ns)) return null
  using socket = NetlinkSocket.open({ namespace: ns })
  return link.get(socket, device)
}

function requireLink(wireguard: ClientDevice): Link {
  const found = findLink(wireguard)
  if (found === null) throw new OvlError("wireguard_failed", `interface ${wireguard.device} is missing`)
  return found
}

function setUp(wireguard: ClientDevice): Link {
  const found = requireLink(wireguard)
  using socket = NetlinkSocket.open({ namespace: wireguard.ns })
  link.set(socket, found.index, { up: true, alias: DEVICE_MARK })
  return found
}

async function createLink({ ns, device: name }: ClientDevice): Promise<void> {
  using host = NetlinkSocket.open()
  if (availableImplementation() === "kernel")
    return closeAfter(openNamespace(ns), (namespace) => link.add(host, { kind: "wireguard", name, namespace }))
  const program = userspace.findProgram()
  if (program === null) throw wireguardMissing(`cannot create ${name}`)
  if (link.exists(host, name)) link.del(host, name)
  await userspace.awaitExit(name)
  // wireguard-go looks its link up in its own namespace, so the link can move only after the program has started.
  await userspace.create(program, name)
  try {
    closeAfter(openNamespace(ns), (namespace) => link.set(host, name, { namespace }))
  } catch (error) {
    link.del(host, name)
    throw error
  }
}

/**
 * Returns true for a wireguard-go link that a killed daemon left in the host's namespace before it could move the link.
 */
export function isUnmovedDevice({ name, kind, up }: Link): boolean {
  return kind === "tun" && !up && new RegExp(`^${CLIENT_DEVICE_PREFIX}[0-9a-f]{11}$`).test(name)
}

/** Returns the peers to add, change and remove. Unchanged peers are left out, so that their sessions continue. */
function peerChanges({ peers }: ObservedDevice, { clients }: ClientNamespaceState): PeerChange[] {
  const present = new Map(peers.map(({ publicKey, allowedIps }) => [publicKey, allowedIps.toSorted().join()]))
  const wanted = clients.map(({ publicKey, addresses }) => ({
    publicKey,
    allowedIps: addresses.map(hostPrefix).sort(),
  }))
  const surplus = new Set(present.keys()).difference(new Set(wanted.map(({ publicKey }) => publicKey)))
  return [
    ...Array.from(surplus, (publicKey): PeerChange => ({ publicKey, remove: true })),
    ...wanted.filter(({ publicKey, allowedIps }) => present.get(publicKey) !== allowedIps.join()),
  ]
}
