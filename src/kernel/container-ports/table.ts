/**
 * The table `bridge ovl-containers`. The filter of egress identifies a container by its source address, so this table
 * applies anti-spoofing to the container's ports on Docker's bridges.
 */
import { formatIp } from "../../model/addresses/ip.ts"
import { CONTAINER_PORTS_TABLE, type ContainerPortsState } from "../../model/kernel/container-ports.ts"
import { FAMILY_BRIDGE, type NetfilterSocket } from "../../netlink/nfnetlink.ts"
import { readElements } from "../../netlink/nft-elements.ts"
import { deviceNameBytes } from "../../netlink/nft-rules.ts"
import { FAMILIES } from "../../packets/fields.ts"
import { contentsOf, listedPortRules, PORT_SETS } from "../anti-spoof/rules.ts"
import { iif, memberOf, not, saddr } from "../firewall/matches.ts"
import { DROP, rule } from "../firewall/rule.ts"
import { type Contents, setOf } from "../tables/contents.ts"
import { hasChain, type Table } from "../tables/table.ts"
import { PRIORITY_FILTER_BRIDGED } from "../../netlink/nft-changes.ts"

const HOOK = { hook: "prerouting", priority: PRIORITY_FILTER_BRIDGED } as const
const STARTING_CHAIN = "starting"
const isPortIn = (set: string) => memberOf(set, { meta: "iifname" })
/** Anti-spoofing passes packets without a source address, which the filter of egress could not attribute. */
const NO_SOURCE = ["0.0.0.0", "::"].map((address) => rule([isPortIn("ports"), saddr(address)], DROP))
/** Docker's ports are recognised by their names, because its bridges may have any name, or not exist yet. */
export const DOCKER_PORT_PREFIX = "veth"
const HOLD = rule([iif({ prefix: DOCKER_PORT_PREFIX }), not(isPortIn("admitted"))], DROP)

export const PORTS_TABLE: Table = {
  family: "bridge",
  name: CONTAINER_PORTS_TABLE,
  sets: { ...PORT_SETS, admitted: ["ifname"] },
  chains: [
    { name: "spoofing", ...HOOK, rules: [...NO_SOURCE, ...listedPortRules()] },
    { name: STARTING_CHAIN, ...HOOK, rules: [] },
  ],
}

export function portContents({ bound, admitted }: ContainerPortsState): Contents {
  const contents = contentsOf(bound)
  contents.chains.set(STARTING_CHAIN, admitted ? [HOLD] : [])
  for (const device of admitted ?? []) setOf(contents, "admitted").set(deviceNameBytes(device).toHex(), "")
  return contents
}

/** The offsets in a hexadecimal key, which has the device's name, the padded MAC and the address. */
const KEY = { mac: 32, macEnd: 44, address: 48 }

/** Reads the installed table back. */
export function readPorts(socket: NetfilterSocket): ContainerPortsState {
  const keysOf = (set: string) => [...readElements(socket, FAMILY_BRIDGE, PORTS_TABLE.name, set).keys()]
  const sources = FAMILIES.flatMap((family) =>
    keysOf(`ipv${family}`).map((key) => ({
      device: deviceOf(key),
      address: formatIp({ family, value: BigInt(`0x${key.slice(KEY.address)}`) }),
    })),
  )
  const byDevice = Map.groupBy(sources, ({ device }) => device)
  const bound = keysOf("macs").map((key) => ({
    device: deviceOf(key),
    mac: key.slice(KEY.mac, KEY.macEnd).match(/../g)!.join(":"),
    addresses: byDevice.get(deviceOf(key))?.map(({ address }) => address) ?? [],
  }))
  const isStarting = hasChain(socket, PORTS_TABLE, STARTING_CHAIN)
  return { bound, admitted: isStarting ? keysOf("admitted").map(deviceOf) : null }
}

function deviceOf(key: string): string {
  return Buffer.from(key.slice(0, KEY.mac), "hex").toString().replaceAll("\0", "")
}
