/**
 * The WireGuard device of a relay. It is created from the host's namespace, so its UDP socket is the host's, as that of
 * a VXLAN device is. The relay thus needs no egress interface, and has no way out but the clients' own interfaces.
 */
import { OvlError } from "../../base/errors.ts"
import { isErrno } from "../../linux/errno.ts"
import { closeAfter } from "../../linux/libc.ts"
import { isNamespace, openNamespace } from "../../linux/namespaces.ts"
import { hostPrefix } from "../../model/addresses/ip.ts"
import { mark } from "../../model/kernel/dataplane.ts"
import { portTaken } from "../../model/port-mapping.ts"
import { type ObservedDevice, type PeerChange, wireguardMissing } from "../../model/tunnel/wireguard.ts"
import {
  RELAY_DEVICE_PREFIX,
  type RelayDevice,
  udpPort,
  type WireguardRelayState,
} from "../../model/wireguard/relay.ts"
import { type Link, link, NetlinkSocket } from "../../netlink/index.ts"
import type { WireguardRelayDriver } from "../kernel.ts"
import { availableImplementation, controlOf } from "../tunnel/wireguard.ts"
import * as userspace from "../tunnel/wireguard-go.ts"
import { ensureRouting } from "./relay-routing.ts"

const DEVICE_MARK = mark("wireguard")

export const linuxWireguardRelays: WireguardRelayDriver = {
  route: ensureRouting,

  async ensureDevice(relay) {
    const isMissing = findLink(relay) === null
    if (isMissing) await createLink(relay)
    if (findLink(relay)?.up) return []
    const found = setUp(relay)
    if (found.kind === "tun") await userspace.awaitPort(relay.device)
    return [`link ${relay.device}`]
  },

  async configure(state, privateKey) {
    const control = controlOf(requireLink(state), state.ns)
    const observed = await control.read()
    const peers = peerChanges(observed, state)
    // Peers first: a port that is taken must not keep a detached client.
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

  read: async (relay) => controlOf(requireLink(relay), relay.ns).read(),

  async awaitRemoval({ device }) {
    await userspace.awaitExit(device)
    userspace.removeSocket(device)
  },
}

function findLink({ ns, device }: RelayDevice): Link | null {
  if (!isNamespace(ns)) return null
  using socket = NetlinkSocket.open({ namespace: ns })
  return link.get(socket, device)
}

function requireLink(relay: RelayDevice): Link {
  const found = findLink(relay)
  if (found === null) throw new OvlError("wireguard_failed", `interface ${relay.device} is missing`)
  return found
}

function setUp(relay: RelayDevice): Link {
  const found = requireLink(relay)
  using socket = NetlinkSocket.open({ namespace: relay.ns })
  link.set(socket, found.index, { up: true, alias: DEVICE_MARK })
  return found
}

async function createLink({ ns, device: name }: RelayDevice): Promise<void> {
  using host = NetlinkSocket.open()
  if (availableImplementation() === "kernel")
    return closeAfter(openNamespace(ns), (namespace) => link.add(host, { kind: "wireguard", name, namespace }))
  const program = userspace.findProgram()
  if (program === null) throw wireguardMissing(`cannot create ${name}`)
  if (link.exists(host, name)) link.del(host, name)
  await userspace.awaitExit(name)
  // The program looks its link up in its own namespace, so the link can only move afterwards.
  await userspace.create(program, name)
  try {
    closeAfter(openNamespace(ns), (namespace) => link.set(host, name, { namespace }))
  } catch (error) {
    link.del(host, name)
    throw error
  }
}

/** Links of wireguard-go that a daemon has left in the host's namespace, when it was killed before it had moved them. */
export function isUnmovedDevice({ name, kind, up }: Link): boolean {
  return kind === "tun" && !up && new RegExp(`^${RELAY_DEVICE_PREFIX}[0-9a-f]{11}$`).test(name)
}

/** Leaves the sessions of unchanged peers alone. */
function peerChanges({ peers }: ObservedDevice, { clients }: WireguardRelayState): PeerChange[] {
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
