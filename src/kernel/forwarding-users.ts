/**
 * Finds the devices for which other programs need the IPv6 forwarding that ovl has switched on. The kernel has one switch
 * and does not count its users, and Docker does not even write it if it is on. A program that was there before ovl would
 * have switched it on itself, so only devices that got their address later are candidates.
 */
import { readFileSync } from "node:fs"
import { runBlocking } from "../base/steps.ts"
import { EGRESS_BRIDGE_NAME } from "../model/kernel/dataplane.ts"
import { isOverlayDevice } from "../model/host-member.ts"
import { link, type NetlinkSocket, route } from "../netlink/index.ts"
import { hasIptables, saveRules } from "./firewall/iptables.ts"
import { nativelyAccepted } from "./firewall/native-accepts.ts"
import type { HostState } from "./saved-host-state.ts"

export const ALL_IPV6_FORWARDING = "net.ipv6.conf.all.forwarding"
/** include/uapi/linux/if_addr.h. Addresses from router advertisements and DHCPv6 lack it. */
const IFA_F_PERMANENT = 0x80
const SCOPE_GLOBAL = "00"
/** Other names could change the meaning of a firewall rule. */
const PLAIN_NAME = /^[\w.-]+$/

/** The devices with a static, global IPv6 address, as a gateway has it. */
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
 * Devices whose packets need not be accepted in ip6tables: bridges, such as those of Docker, Podman and libvirt, and
 * devices that a native rule accepts.
 */
export function unguardedDevices(socket: NetlinkSocket, saved: HostState): string[] {
  const devices = laterDevices(socket, saved)
  const accepted = nativelyAccepted(devices.filter(({ kind }) => kind !== "bridge"))
  return devices.filter((device) => device.kind === "bridge" || accepted.includes(device)).map(({ name }) => name)
}

/** True for such a device, and for one whose forwarded packets a rule of ip6tables accepts, as for a VPN's server. */
export function isIpv6ForwardingShared(socket: NetlinkSocket, saved: HostState): boolean {
  if (unguardedDevices(socket, saved).length > 0) return true
  const devices = laterDevices(socket, saved)
  if (devices.length === 0 || !hasIptables(6)) return false
  const accepting = runBlocking(saveRules(6)).match(/^-A \S*forward\S* .* -j ACCEPT$/gim) ?? []
  return devices.some(({ name }) =>
    accepting.some((rule) => rule.includes(`-i ${name} `) || rule.includes(`-o ${name} `)),
  )
}

/** Without uplinks, which have a default route. Empty unless ovl has switched forwarding on. */
function laterDevices(socket: NetlinkSocket, { sysctls, ipv6Devices }: HostState) {
  if (!(ALL_IPV6_FORWARDING in sysctls)) return []
  const names = devicesWithIpv6().filter((name) => !ipv6Devices.includes(name))
  if (names.length === 0) return []
  const defaults = ([4, 6] as const)
    .flatMap((family) => route.list(socket, { family }))
    .filter(({ dst }) => dst === "default")
  const uplinks = new Set(defaults.flatMap((one) => [one, ...one.paths]).map(({ index }) => index))
  return names.flatMap((name) => link.get(socket, name) ?? []).filter(({ index }) => !uplinks.has(index))
}
