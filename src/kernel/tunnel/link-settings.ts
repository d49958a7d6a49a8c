/** MTU, sysctls, addresses and routes of a WireGuard device, repaired by difference. The tunnel carries only IPv4. */
import { HOST_NAMESPACE } from "../../model/dataplane.ts"
import type { LinkSettings } from "../../model/tunnel/wireguard.ts"
import { addr, link, type NetlinkSocket, route } from "../../netlink/index.ts"
import { writeSysctl } from "../sysctl.ts"
import type { WireguardDevice } from "./wireguard.ts"

/** During a key rotation, packets arrive on two devices. The kernel uses the higher of this value and that of `all`. */
const RP_FILTER_LOOSE = "2"

/** Returns the names of the changed addresses and routes, or only the link's if that was down or had another MTU. */
export function ensureLinkSettings(
  host: NetlinkSocket,
  { name, index }: WireguardDevice,
  wanted: LinkSettings,
): string[] {
  writeSysctl(HOST_NAMESPACE, `net.ipv6.conf.${name}.disable_ipv6`, "1", null)
  writeSysctl(HOST_NAMESPACE, `net.ipv4.conf.${name}.rp_filter`, RP_FILTER_LOOSE, null)
  if (wanted.forwarding) writeSysctl(HOST_NAMESPACE, `net.ipv4.conf.${name}.forwarding`, "1", null)
  const found = link.get(host, index)
  const isRight = found?.up && found.mtu === wanted.mtu
  if (!isRight) link.set(host, index, { up: true, mtu: wanted.mtu })
  const changed = [...ensureAddresses(host, index, wanted), ...ensureRoutes(host, index, wanted)]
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

function ensureRoutes(host: NetlinkSocket, index: number, { routes }: LinkSettings): string[] {
  const keyOf = (each: { dst: string; source: string | null; metric: number }) =>
    `${each.dst} ${each.source} ${each.metric}`
  const present = route.list(host, { index, family: 4 })
  const [has, wants] = [new Set(present.map(keyOf)), new Set(routes.map(keyOf))]
  const missing = routes.filter((each) => !has.has(keyOf(each)))
  const surplus = present.filter((each) => !wants.has(keyOf(each)))
  for (const { dst, metric } of surplus) route.del(host, { dst, metric, index })
  for (const each of missing) route.replace(host, { ...each, index })
  return [...missing, ...surplus].map(({ dst }) => `route ${dst}`)
}
