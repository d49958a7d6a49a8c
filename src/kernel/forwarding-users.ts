/**
 * Finds the devices for which other programs need the IPv6 forwarding that ovl has switched on. The kernel has one
 * switch and does not count its users, and Docker does not even write it if it is on. A program that was there before
 * ovl would have switched it on itself, so only devices that got their address later are candidates.
 */
import { readFileSync } from "node:fs"
import { runBlocking } from "../base/steps.ts"
import { EGRESS_BRIDGE_NAME } from "../model/kernel/dataplane.ts"
import { isOverlayDevice } from "../model/endpoints/host-device.ts"
import { link, type NetlinkSocket, route } from "../netlink/index.ts"
import { FAMILIES } from "../packets/fields.ts"
import { hasIptables, saveRules } from "./firewall/iptables.ts"
import { nativelyAccepted } from "./firewall/native-accepts.ts"
import type { HostState } from "./saved-host-state.ts"

export const ALL_IPV6_FORWARDING = "net.ipv6.conf.all.forwarding"
/**
 * The flag of a static address (include/uapi/linux/if_addr.h). Addresses from router advertisements and DHCPv6 lack it.
 */
const IFA_F_PERMANENT = 0x80
const SCOPE_GLOBAL = "00"
/** Only such device names are used, since other characters could change the meaning of a firewall rule. */
const PLAIN_NAME = /^[\w.-]+$/

/** Returns the devices that have a static, global IPv6 address, as a gateway does. */
export function devicesWithIpv6(): string[] {
  const names = readFileSync("/proc/thread-self/net/if_inet6", "utf8")
    .split("\n")
    .flatMap((line) => {
      const [, , , scope, flags = "0", name = ""] = line.split(/ +/)
      return scope === SCOPE_GLOBAL && Number.parseInt(flags, 16) & IFA_F_PERMANENT ? name : []
    })
  return [...new Set(names)]
    .filter((name) => name !== EGRESS_BRIDGE_NAME && !isOverlayDevice(name) && PLAIN_NAME.test(name))
    .sort()
}

/**
 * Returns other programs' devices that are exempt from ovl's drop of forwarded IPv6 packets: bridges, such as those of
 * Docker, Podman and libvirt, and devices that a native nf_tables rule accepts.
 */
export function unguardedDevices(socket: NetlinkSocket, saved: HostState): string[] {
  const devices = laterDevices(socket, saved)
  const accepted = nativelyAccepted(devices.filter(({ kind }) => kind !== "bridge"))
  return devices.filter((device) => device.kind === "bridge" || accepted.includes(device)).map(({ name }) => name)
}

/**
 * Returns true if another program needs IPv6 forwarding: `unguardedDevices` finds a device, or an ip6tables rule
 * accepts the forwarded packets of a device that got its address later, as for a VPN server.
 */
export function isIpv6ForwardingShared(socket: NetlinkSocket, saved: HostState): boolean {
  if (unguardedDevices(socket, saved).length > 0) return true
  const devices = laterDevices(socket, saved)
  if (devices.length === 0 || !hasIptables(6)) return false
  const accepting = runBlocking(saveRules(6)).match(/^-A \S*forward\S* .* -j ACCEPT$/gim) ?? []
  return devices.some(({ name }) =>
    accepting.some((rule) => rule.includes(`-i ${name} `) || rule.includes(`-o ${name} `)),
  )
}

/**
 * Returns the devices that got an IPv6 address after ovl switched forwarding on, except uplinks, which have a default
 * route. Returns none unless ovl has switched forwarding on.
 */
function laterDevices(socket: NetlinkSocket, { sysctls, ipv6Devices }: HostState) {
  if (!(ALL_IPV6_FORWARDING in sysctls)) return []
  const names = devicesWithIpv6().filter((name) => !ipv6Devices.includes(name))
  if (names.length === 0) return []
  const defaults = FAMILIES.flatMap((family) => route.list(socket, { family })).filter(({ dst }) => dst === "default")
  const uplinks = new Set(defaults.flatMap((one) => [one, ...one.paths]).map(({ index }) => index))
  return names.flatMap((name) => link.get(socket, name) ?? []).filter(({ index }) => !uplinks.has(index))
}
