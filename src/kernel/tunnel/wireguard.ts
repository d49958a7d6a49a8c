/** Creates, reads and configures WireGuard devices: the kernel's where it has them, else those of wireguard-go. */
import { OvlError } from "../../base/errors.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { DIRECT_RANGE, TUNNEL_DEVICE, TUNNEL_MARK, TUNNEL_PORT } from "../../model/tunnel/addresses.ts"
import type { WireguardImplementation } from "../../model/tunnel/schemas.ts"
import { type LinkSettings, wireguardMissing } from "../../model/tunnel/wireguard.ts"
import { addr, type Link, link, NetlinkSocket, route, rule as ipRule } from "../../netlink/index.ts"
import { familyId, getDevice, openGenericSocket, setDevice } from "../../netlink/wireguard.ts"
import type { WireguardDevice } from "../kernel.ts"
import { writeSysctl } from "../sysctl.ts"
import { deleteLinksInBackground } from "../apply/delete-links.ts"
import * as userspace from "./wireguard-go.ts"

export function availableImplementation(): WireguardImplementation | null {
  if (kernelFamily() !== null) return "kernel"
  return userspace.findProgram() === null ? null : "wireguard-go"
}

function kernelFamily(): number | null {
  using socket = openGenericSocket()
  return familyId(socket, "wireguard")
}

export async function ensureDevice(name: string): Promise<WireguardDevice> {
  using host = NetlinkSocket.open()
  if (link.get(host, name) === null) await createLink(host, name)
  const found = link.get(host, name)
  if (found === null) throw new OvlError("tunnel_failed", `${name}: deleted while it was created`)
  if (!isOwn(found))
    throw new OvlError("tunnel_failed", `${name}: a device of another program has this name`, {
      hint: "rename or delete that device",
    })
  if (found.alias === null) link.set(host, found.index, { alias: TUNNEL_MARK })
  return deviceOf(found)
}

export function findDevice(name: string): WireguardDevice | null {
  using host = NetlinkSocket.open()
  const found = findOwnLink(host, name)
  return found && deviceOf(found)
}

function deviceOf(found: Link): WireguardDevice {
  const { name, index, vnetHeader = false } = found
  const ensureSettings = (wanted: LinkSettings) => ensureLinkSettings(found, wanted)
  return { name, index, mergesPackets: vnetHeader, ensureSettings, ...controlOf(found) }
}

async function createLink(host: NetlinkSocket, name: string): Promise<void> {
  if (kernelFamily() !== null) return link.add(host, { kind: "wireguard", name })
  const program = userspace.findProgram()
  if (program === null) throw wireguardMissing(`cannot create ${name}`)
  await userspace.create(program, name)
  // With this flag, wireguard-go merges the UDP packets of a flow (`udpGRO` in tun/offload_linux.go), and the filter of
  // senders sees the payload of the first only. Its version does not tell: builds between two releases have the older one's.
  if (!link.get(host, name)?.vnetHeader) return
  await removeDevice(name)
  await userspace.createWithoutOffloads(program, name)
}

/** A link cannot be created with its mark: one that is unmarked and down is left from a crash between the two steps. */
function isOwn({ kind, alias, up }: Link): boolean {
  return (kind === "wireguard" || kind === "tun") && (alias === TUNNEL_MARK || (alias === null && !up))
}

export function findOwnLink(host: NetlinkSocket, name: string): Link | null {
  const found = link.get(host, name)
  return found && isOwn(found) ? found : null
}

export async function removeDevice(name: string): Promise<boolean> {
  using host = NetlinkSocket.open()
  if (findOwnLink(host, name) === null) return false
  await deleteLinksInBackground([{ ns: HOST_NAMESPACE, name }])
  removeDeviceNow(name)
  return true
}

/** Blocks until the kernel has deleted it. */
export function removeDeviceNow(name: string): boolean {
  using host = NetlinkSocket.open()
  const found = findOwnLink(host, name)
  if (found) link.del(host, found.index)
  return found !== null
}

type Control = Pick<WireguardDevice, "implementation" | "read" | "configure">

/** `namespace` has the link; left out: the host's. */
export function controlOf({ name, kind }: Link, namespace?: string): Control {
  const family = kind === "wireguard" ? kernelFamily() : null
  return family === null ? inUserspace(name) : inKernel(name, family, namespace)
}

function inUserspace(name: string): Control {
  return {
    implementation: "wireguard-go",
    read: () => userspace.read(name),
    configure: (change) => userspace.configure(name, change),
  }
}

function inKernel(name: string, family: number, namespace: string | undefined): Control {
  return {
    implementation: "kernel",
    read: async () => {
      using socket = openGenericSocket(namespace)
      return getDevice(socket, family, name)
    },
    configure: async (change) => {
      using socket = openGenericSocket(namespace)
      setDevice(socket, family, name, change)
    },
  }
}

// MTU, sysctls, addresses and routes of a WireGuard device, repaired by difference. The tunnel carries only IPv4.

/** During a key rotation, packets arrive on two devices. The kernel uses the higher of this value and that of `all`. */
const RP_FILTER_LOOSE = "2"

function ensureLinkSettings({ name, index }: Link, wanted: LinkSettings): string[] {
  using host = NetlinkSocket.open()
  writeSysctl(HOST_NAMESPACE, `net.ipv6.conf.${name}.disable_ipv6`, "1", null)
  writeSysctl(HOST_NAMESPACE, `net.ipv4.conf.${name}.rp_filter`, RP_FILTER_LOOSE, null)
  if (wanted.forwarding) writeSysctl(HOST_NAMESPACE, `net.ipv4.conf.${name}.forwarding`, "1", null)
  if (wanted.acceptsLocal) writeSysctl(HOST_NAMESPACE, `net.ipv4.conf.${name}.accept_local`, "1", null)
  const found = link.get(host, index)
  const isRight = found?.up && found.mtu === wanted.mtu
  if (!isRight) link.set(host, index, { up: true, mtu: wanted.mtu })
  const changed = [...ensureAddresses(host, index, wanted), ...ensureRoutes(host, index, wanted)]
  if (name === TUNNEL_DEVICE) setReturnRoute(host, wanted.needsReturnRoute ? index : null)
  return isRight ? changed.map((object) => `${object} dev ${name}`) : [`link ${name}`]
}

function ensureAddresses(host: NetlinkSocket, index: number, { addresses }: LinkSettings): string[] {
  const present = addr.list(host, { index, family: 4 }).map(({ address, prefixLength }) => `${address}/${prefixLength}`)
  const missing = addresses.filter((address) => !present.includes(address))
  const surplus = present.filter((address) => !addresses.includes(address))
  for (const address of missing) addr.replace(host, { index, address })
  for (const address of surplus) addr.del(host, { index, address })
  return [...missing, ...surplus].map((address) => `address ${address}`)
}

/** New routes come first, so that no packet takes a wrong one in between. */
function ensureRoutes(host: NetlinkSocket, index: number, { routes }: LinkSettings): string[] {
  const present = route.list(host, { index, family: 4 })
  const placeOf = ({ dst, metric }: { dst: string; metric: number }) => `${dst} ${metric}`
  const byPlace = new Map(present.map((each) => [placeOf(each), each]))
  const missing = routes.filter((each) => {
    const found = byPlace.get(placeOf(each))
    return found?.source !== each.source || found.mtu !== each.mtu
  })
  const wanted = new Set(routes.map(placeOf))
  const surplus = present.filter((each) => !wanted.has(placeOf(each)))
  for (const each of missing) route.replace(host, { ...each, index })
  for (const { dst, metric } of surplus) route.del(host, { dst, metric, index })
  return [...missing, ...surplus].map(({ dst }) => `route ${dst}`)
}

/** `rp_filter` looks up the way from the receiver's tunnel address to the sender, as if from `lo` (fib_validate_source). */
const RETURN_RULE = { source: DIRECT_RANGE, device: "lo", table: TUNNEL_PORT, priority: 101 }

/** Leads from the tunnel's addresses to anywhere by the device; null removes that. Returns whether there was a rule. */
export function setReturnRoute(host: NetlinkSocket, index: number | null): boolean {
  const { source, table } = RETURN_RULE
  const hasRule = ipRule.list(host, 4).some((each) => each.source === source && each.table === table)
  if (index === null && hasRule) ipRule.del(host, RETURN_RULE)
  if (index === null) return hasRule
  if (route.list(host, { index, family: 4, table }).length === 0) route.replace(host, { dst: "default", index, table })
  if (!hasRule) ipRule.add(host, RETURN_RULE)
  return hasRule
}
