/** Reads what egress by IPv6 depends on: whether the host has IPv6, and which devices accept router advertisements. */
import { readdirSync } from "node:fs"
import { EGRESS_BRIDGE_NAME, type Ipv6Facts } from "../../model/dataplane.ts"
import { link, type NetlinkSocket, route } from "../../netlink/index.ts"
import { isErrno } from "../../linux/errno.ts"
import { hasIptables, hasNat } from "../firewall/iptables.ts"
import { readSysctl } from "../sysctl.ts"
import { STANDBY_DEVICE, TUNNEL_DEVICE } from "../../model/tunnel/addresses.ts"

const OFF_KEY = "net.ipv6.conf.all.disable_ipv6"
/** Entries of /proc/sys/net/ipv6/conf to skip: they are not devices of other programs. */
const NOT_DEVICES = ["all", "default", "lo", EGRESS_BRIDGE_NAME, TUNNEL_DEVICE, STANDBY_DEVICE]

/** Recognised by name alone (`egressDevice`), since there may be a thousand. */
const EGRESS_PORT = /^ovl[0-9a-f]{12}$/

/** This thread's network namespace must be that of the socket. */
export function readIpv6Facts(socket: NetlinkSocket): Ipv6Facts {
  const missing = whyNone()
  const found = missing === null ? route.list(socket, { family: 6 }).filter(({ type }) => type === "unicast") : []
  const indexes = [...new Set(found.map(({ index }) => index))]
  const names = new Map(
    indexes.map((index) => [index, index === null ? null : (link.get(socket, index)?.name ?? null)]),
  )
  return {
    missing,
    routes: found.map(({ dst, via, index }) => ({ dst, via, device: names.get(index) ?? null })),
    forwarding: readSysctl("net.ipv6.conf.all.forwarding") === "1",
    listening: devices().filter(losesRouterAdvertisements),
    bridgesFiltered: readSysctl("net.bridge.bridge-nf-call-ip6tables") === "1",
  }
}

function whyNone(): string | null {
  const off = readSysctl(OFF_KEY)
  if (off === null) return "this kernel has no IPv6"
  if (off !== "0") return `IPv6 is switched off on this host (${OFF_KEY}=${off})`
  if (!hasIptables(6)) return "ip6tables is not installed"
  return hasNat(6) ? null : "ip6tables has no table nat here"
}

function devices(): string[] {
  try {
    const names = readdirSync("/proc/sys/net/ipv6/conf")
    return names.filter((name) => !NOT_DEVICES.includes(name) && !EGRESS_PORT.test(name)).sort()
  } catch (error) {
    if (isErrno(error, "ENOENT")) return []
    throw error
  }
}

/**
 * Whether the device has accept_ra=1, which ignores router advertisements once the host forwards; 2 keeps accepting
 * them.
 */
function losesRouterAdvertisements(device: string): boolean {
  const key = `net.ipv6.conf.${device.replaceAll(".", "/")}`
  return readSysctl(`${key}.accept_ra`) === "1" && readSysctl(`${key}.disable_ipv6`) === "0"
}
