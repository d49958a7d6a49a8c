/**
 * The table `bridge ovl-containers`. The filter of egress identifies a container by its source address, so this table
 * applies anti-spoofing to the container's ports on Docker's bridges.
 */
import { formatIp } from "../../model/addresses/ip.ts"
import { CONTAINER_PORTS_TABLE, type ContainerPortsState } from "../../model/kernel/container-ports.ts"
import { FAMILY_BRIDGE, type NetfilterSocket } from "../../netlink/nfnetlink.ts"
import { readElements } from "../../netlink/nft-elements.ts"
import { deviceNameBytes, IP_PRIORITY, PRIORITY_FILTER_BRIDGED } from "../../netlink/nft-rules.ts"
import { contentsOf, listedPortRules, PORT_SETS } from "../anti-spoof/rules.ts"
import { etherDaddr, iif, memberOf, not, saddr } from "../firewall/matches.ts"
import { DROP, rule } from "../firewall/rule.ts"
import { type Contents, setOf } from "../tables/contents.ts"
import { hasChain, type Table } from "../tables/table.ts"
import { DOCKER_GATEWAY_BRIDGE } from "../../model/kernel/edge.ts"

const HOOK = { hook: "prerouting", priority: PRIORITY_FILTER_BRIDGED } as const
const STARTING_CHAIN = "starting"
const isPortIn = (set: string) => memberOf(set, { meta: "iifname" })
/** Anti-spoofing passes packets without a source address, which the filter of egress could not attribute. */
const NO_SOURCE = ["0.0.0.0", "::"].map((address) => rule([isPortIn("ports"), saddr(address)], DROP))

export const PORTS_TABLE: Table = {
  family: "bridge",
  name: CONTAINER_PORTS_TABLE,
  sets: { ...PORT_SETS, admitted: ["ifname"] },
  chains: [
    { name: "spoofing", ...HOOK, rules: [...NO_SOURCE, ...listedPortRules()] },
    { name: STARTING_CHAIN, ...HOOK, rules: [] },
  ],
}

/** Drops all that arrives by a `docker_gwbridge` that ovl has not seen yet. */
export const NEW_BRIDGE_TABLE: Table = {
  family: "inet",
  name: CONTAINER_PORTS_TABLE,
  chains: [
    {
      name: STARTING_CHAIN,
      hook: "prerouting",
      priority: IP_PRIORITY.raw,
      rules: [rule([iif(DOCKER_GATEWAY_BRIDGE)], DROP)],
    },
  ],
}

/**
 * Frames for `docker_gwbridge` are recognised by its MAC, because `meta ibrname` needs a module that some kernels lack.
 * Until Docker has created that bridge, `NEW_BRIDGE_TABLE` takes the rule's place.
 */
export function portContents({ bound, admitted }: ContainerPortsState, gatewayMac: string | null): Contents {
  const contents = contentsOf(bound)
  const isUnknown = [not(isPortIn("admitted")), not(isPortIn("ports"))]
  contents.chains.set(
    STARTING_CHAIN,
    admitted && gatewayMac ? [rule([etherDaddr(gatewayMac), ...isUnknown], DROP)] : [],
  )
  for (const device of admitted ?? []) setOf(contents, "admitted").set(deviceNameBytes(device).toHex(), "")
  return contents
}

/** The offsets in a hexadecimal key, which has the device's name, the padded MAC and the address. */
const KEY = { mac: 32, macEnd: 44, address: 48 }

/** Reads the installed table back. */
export function readPorts(socket: NetfilterSocket): ContainerPortsState {
  const keysOf = (set: string) => [...readElements(socket, FAMILY_BRIDGE, PORTS_TABLE.name, set).keys()]
  const sources = ([4, 6] as const).flatMap((family) =>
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
  const isStarting = [PORTS_TABLE, NEW_BRIDGE_TABLE].some((table) => hasChain(socket, table, STARTING_CHAIN))
  return { bound, admitted: isStarting ? keysOf("admitted").map(deviceOf) : null }
}

function deviceOf(key: string): string {
  return Buffer.from(key.slice(0, KEY.mac), "hex").toString().replaceAll("\0", "")
}
