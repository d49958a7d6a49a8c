/**
 * A guest has one interface, so its relay is the router to the egress bridge: it translates between the guest's address
 * and that of the egress interface, in both directions. The host's rules for egress and published ports apply unchanged.
 */
import { withNamespace } from "../../linux/namespaces.ts"
import { bareIp, type Family, familyOf, ipBytes } from "../../model/addresses/ip.ts"
import { guestAddresses, type GuestState, relayNamespace } from "../../model/guest.ts"
import { addr, type NetlinkSocket, neigh, route, rule } from "../../netlink/index.ts"
import {
  FAMILY_INET,
  FAMILY_IPV4,
  FAMILY_IPV6,
  GET_RULE,
  NetfilterSocket,
  attributesOf,
  text,
} from "../../netlink/nfnetlink.ts"
import {
  commentText,
  deviceNameBytes,
  type NftChain,
  IP_PRIORITY,
  metaIs,
  type NftRule,
  replaceTable,
} from "../../netlink/nft-rules.ts"
import { PROTOCOL, routerAddress } from "../../packets/dhcp/frames.ts"
import { readSysctl, writeSysctl } from "../sysctl.ts"

/** The relay's interface towards the guest. It has the gateway's MAC. */
export const GUEST_DEVICE = "guest0"

const NFT_TABLE = "ovl"
const GUEST_TABLE = 100
const LOCAL_TABLE = 255
const FORWARDING = { 4: "net.ipv4.ip_forward", 6: "net.ipv6.conf.all.forwarding" } as const

/** A part of a guest's kernel state. */
export interface GuestObject {
  name: string
  isCorrect: () => boolean
  write: () => void
}

/** `index` is that of GUEST_DEVICE. */
export function routingObjects(socket: NetlinkSocket, state: GuestState, index: number): GuestObject[] {
  const routed = guestAddresses(state)
    .filter(({ hasEgress }) => hasEgress)
    .map(({ address }) => address)
  return [
    firewall(state, routed),
    ...(state.ipv6 ? routerInterface(socket, state, index) : []),
    ...routed.flatMap((address) => [
      sysctl(state, FORWARDING[familyOf(address)], "1"),
      routingRules(socket, familyOf(address), state.egressDevice!),
      guestRoute(socket, { index, ip: address, mac: state.mac }),
    ]),
  ]
}

function sysctl({ tap }: GuestState, key: string, value: string): GuestObject {
  const ns = relayNamespace(tap)
  return {
    name: key,
    isCorrect: () => withNamespace(ns, () => readSysctl(key)) === value,
    write: () => writeSysctl(ns, key, value, null),
  }
}

/** The kernel answers neighbour solicitations for the router, also while the daemon is down. */
function routerInterface(socket: NetlinkSocket, state: GuestState, index: number): GuestObject[] {
  const router = routerAddress(state)
  const address: GuestObject = {
    name: `address ${router}`,
    isCorrect: () => addr.list(socket, { index, family: 6 }).some((each) => each.address === router),
    write: () => addr.replace(socket, { index, address: `${router}/64`, nodad: true }),
  }
  return [sysctl(state, `net.ipv6.conf.${GUEST_DEVICE}.disable_ipv6`, "0"), address]
}

/** The guest's address is a local one of the relay too, so the guest's table must come before the local table. */
function routingRules(socket: NetlinkSocket, family: Family, device: string): GuestObject {
  const wanted = [
    { family, priority: 1, table: GUEST_TABLE, device },
    { family, priority: 2, table: LOCAL_TABLE },
  ]
  const has = (priority: number) => rule.list(socket, family).some((each) => each.priority === priority)
  return {
    name: `IPv${family} routing rules`,
    isCorrect: () => !has(0) && wanted.every(({ priority }) => has(priority)),
    write: () => {
      for (const each of wanted) if (!has(each.priority)) rule.add(socket, each)
      if (has(0)) rule.del(socket, { family, priority: 0, table: LOCAL_TABLE })
    },
  }
}

function guestRoute(socket: NetlinkSocket, guest: { index: number; ip: string; mac: string }): GuestObject {
  const { index, ip, mac } = guest
  return {
    name: `route to ${ip}`,
    isCorrect: () =>
      route
        .list(socket, { index, table: "all" })
        .some(({ dst, table }) => table === GUEST_TABLE && bareIp(dst) === ip) &&
      neigh.list(socket, { index }).some((row) => row.ip === ip && row.mac === mac && row.state === "permanent"),
    write: () => {
      neigh.replace(socket, guest)
      route.replace(socket, { dst: ip, index, table: GUEST_TABLE })
    },
  }
}

function firewall(state: GuestState, routed: readonly string[]): GuestObject {
  const ns = relayNamespace(state.tap)
  const chains = [
    ...filterChains(state.overlayDevice),
    ...(routed.length > 0 ? natChains(state.egressDevice!, routed) : []),
  ]
  return {
    name: `table inet ${NFT_TABLE}`,
    isCorrect: () => {
      const found = NetfilterSocket.use(ns, (socket) => socket.dump(GET_RULE, [text(1, NFT_TABLE)], FAMILY_INET))
      const wanted = chains.flatMap(({ rules }) => rules.map(({ line }) => line))
      return found.map((each) => commentText(attributesOf(each).get(7))).join() === wanted.join()
    },
    write: () => NetfilterSocket.use(ns, (socket) => socket.commit(replaceTable(NFT_TABLE, chains), FAMILY_INET)),
  }
}

/** The relay must not reset the guest's connections while a filter is missing, nor route for the overlay. */
function filterChains(overlay: string): NftChain[] {
  const input = (["tcp", "udp"] as const).map(
    (name): NftRule => ({ line: `${name} drop`, matches: [metaIs("l4proto", [PROTOCOL[name]])], verdict: "drop" }),
  )
  const forward = (["iifname", "oifname"] as const).map(
    (key): NftRule => ({
      line: `${key} ${overlay} drop`,
      matches: [metaIs(key, deviceNameBytes(overlay))],
      verdict: "drop",
    }),
  )
  return [
    { name: "input", hook: "input", priority: IP_PRIORITY.filter, rules: input },
    { name: "forward", hook: "forward", priority: IP_PRIORITY.filter, rules: forward },
  ]
}

function natChains(egress: string, addresses: readonly string[]): NftChain[] {
  const device = deviceNameBytes(egress)
  const inward = addresses.map(
    (address): NftRule => ({
      line: `iifname ${egress} dnat to ${address}`,
      matches: [metaIs("iifname", device), metaIs("nfproto", [familyOf(address) === 4 ? FAMILY_IPV4 : FAMILY_IPV6])],
      verdict: { dnat: ipBytes(address) },
    }),
  )
  const outward: NftRule = {
    line: `oifname ${egress} masquerade`,
    matches: [metaIs("oifname", device)],
    verdict: "masquerade",
  }
  return [
    { name: "inward", type: "nat", hook: "prerouting", priority: IP_PRIORITY.dnat, rules: inward },
    { name: "outward", type: "nat", hook: "postrouting", priority: IP_PRIORITY.snat, rules: [outward] },
  ]
}
