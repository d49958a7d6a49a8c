/**
 * The compared properties of a network's links as text, in the words of `ip -d link`, for the wanted and the observed
 * state.
 */
import {
  BRIDGE_NAME,
  mark,
  type NetworkState,
  type ObservedLink,
  type ObservedNetwork,
  type PortFlags,
  VXLAN_NAME,
} from "../model/dataplane.ts"
import { VXLAN_PORT_FLAGS } from "./operations.ts"

/** The properties in a fixed order. A `quiet` one is only printed if the two sides differ in it. */
export type LinkText = readonly (readonly [text: string, quiet?: "quiet"])[]

/** Renders both sides: expected, found. */
export function renderSides(wanted: LinkText | null, found: LinkText | null): [string | null, string | null] {
  const render = (own: LinkText, other: LinkText | null) => {
    const shown = own.filter(([text, quiet], at) => !quiet || (other !== null && other[at]?.[0] !== text))
    return shown.map(([text]) => text).join(" ")
  }
  return [wanted && render(wanted, found), found && render(found, wanted)]
}

export function linkText(link: Pick<ObservedLink, "mtu" | "mac" | "up" | "master" | "alias">): LinkText {
  return [
    [`mtu ${link.mtu}`],
    [link.master === null ? "nomaster" : `master ${link.master}`],
    [link.up ? "up" : "down"],
    [`address ${link.mac}`],
    [`alias ${link.alias ?? "none"}`, "quiet"],
  ]
}

export function wantedBridge({ networkId, mtu, bridge, ipv6 }: NetworkState): LinkText {
  const link = { mtu, mac: bridge.mac, up: true, master: null, alias: mark(networkId) }
  return [...linkText(link), ["type bridge mcast_snooping 0"], ipv6Text(BRIDGE_NAME, ipv6)]
}

/** Whether the bridge itself has a master is not compared. */
export function observedBridge(observed: ObservedNetwork | null): LinkText | null {
  const bridge = observed?.bridge
  if (!bridge) return null
  const kind = `type ${bridge.kind} mcast_snooping ${bridge.multicastSnooping ? 1 : 0}`
  return [...linkText({ ...bridge, master: null }), [kind], ipv6Text(bridge.name, bridge.ipv6)]
}

export function wantedVxlan(desired: NetworkState): LinkText {
  const { networkId, mtu, vxlan, vni, vtep, port, multicast, ipv6 } = desired
  const link = { mtu, mac: vxlan.mac, up: true, master: BRIDGE_NAME, alias: mark(networkId) }
  const tunnel = { kind: "vxlan", vni, local: vtep, port, learning: false, proxy: !multicast }
  return vxlanText(link, tunnel, VXLAN_PORT_FLAGS, ipv6)
}

export function observedVxlan(observed: ObservedNetwork | null): LinkText | null {
  const vxlan = observed?.vxlan
  return vxlan ? vxlanText(vxlan, vxlan, vxlan.flags, vxlan.ipv6) : null
}

interface Tunnel {
  kind: string | null
  vni: number
  local: string | null
  port: number
  learning: boolean
  proxy: boolean
}

function vxlanText(
  link: Parameters<typeof linkText>[0],
  { kind, vni, local, port, learning, proxy }: Tunnel,
  flags: PortFlags | null,
  ipv6: boolean,
): LinkText {
  const tunnel = `type ${kind} id ${vni} local ${local ?? "any"} dstport ${port}`
  const switches = `${learning ? "learning" : "nolearning"} ${proxy ? "proxy" : "noproxy"}`
  return [...linkText(link), [`${tunnel} ${switches}`], ...flagText(flags), ipv6Text(VXLAN_NAME, ipv6)]
}

/** Port flags as `bridge -d link` prints them. Hairpin is compared on workloads' ports only. */
export function flagText(flags: PortFlags | null): LinkText {
  if (flags === null) return [["no bridge port"]]
  const word = (name: "learning" | "flood" | "isolated") => `${name} ${flags[name] ? "on" : "off"}`
  return [[`${word("learning")} ${word("flood")} ${word("isolated")}`]]
}

function ipv6Text(device: string, on: boolean): LinkText[number] {
  return [`net.ipv6.conf.${device}.disable_ipv6=${on ? 0 : 1}`, "quiet"]
}
