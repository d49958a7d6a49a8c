/**
 * Plans the steps from the observed to the desired underlay. Pure. Unplugged cables are faults (`../faults`),
 * which are applied last, because the cluster can only be created while all hosts are connected.
 */
import { FORWARDING_KEYS } from "../../model/workloads/sysctls.ts"
import { SWITCH_NAMESPACE } from "../paths.ts"
import {
  type DesiredUnderlay,
  HOST_LINK,
  HOST_LINK_INDEX,
  LAN_LINK_INDEX,
  SWITCH_BRIDGE,
  SWITCH_BRIDGE_INDEX,
  tokenBucketOf,
  type UnderlayHost,
} from "./desired.ts"
import { unreachable } from "../../base/assert.ts"
import { type Table, wantedComments } from "../../kernel/tables/table.ts"
import { tableCommands } from "../sites/router-table.ts"
import { LAN_LINK, ROUTER_PORT_PREFIX, SITE_BRIDGE_PREFIX } from "../sites/site.ts"

// Steps that change an underlay. Each corresponds to `ip`, `tc` or `nft` commands, which `--dry-run` prints with
// namespaces named `<lab>.<host>`, as if `ip netns` had created them.

/** A step that changes the underlay. `ns` is the name of a host, or SWITCH_NAMESPACE. */
export type UnderlayStep =
  | { do: "netns-add"; ns: string }
  | { do: "lo-up"; ns: string }
  | { do: "bridge-add"; ns: string; name: string; index: number }
  | ({ do: "cable-add"; ns: string; index: number; mtu: number } & CableEnds)
  | { do: "link-set"; ns: string; name: string; mtu?: number; master?: string; up?: boolean }
  | { do: "addr-add" | "addr-del"; ns: string; name: string; address: string }
  | { do: "route-replace"; ns: string; name: string; via: string }
  | { do: "rate-set"; ns: string; name: string; rateBits: number; mtu: number }
  | { do: "rate-del"; ns: string; name: string }
  | { do: "forwarding-on" | "connections-flush" | "neighbours-flush"; ns: string }
  | { do: "table-replace"; ns: string; table: Table }

/** The two ends of a cable: `port` is the interface on the switch, and `device` the interface on the host. */
interface CableEnds {
  port: string
  host: string
  device: string
  deviceIndex: number
}

export function renderStep(lab: string, step: UnderlayStep): string[] {
  const ns = `${lab}.${step.ns}`
  const ip = `ip -n ${ns}`
  switch (step.do) {
    case "netns-add":
      return [`ip netns add ${ns}`]
    case "lo-up":
      return [`${ip} link set lo up`]
    case "bridge-add":
      return [`${ip} link add ${step.name} index ${step.index} up type bridge mcast_snooping 0`]
    case "cable-add": {
      const peer = `peer ${step.device} index ${step.deviceIndex} mtu ${step.mtu} netns ${lab}.${step.host}`
      return [`${ip} link add ${step.port} index ${step.index} mtu ${step.mtu} type veth ${peer}`]
    }
    case "link-set": {
      const mtu = step.mtu === undefined ? "" : ` mtu ${step.mtu}`
      const master = step.master === undefined ? "" : ` master ${step.master}`
      const up = step.up === undefined ? "" : step.up ? " up" : " down"
      return [`${ip} link set ${step.name}${mtu}${master}${up}`]
    }
    case "addr-add":
      return [`${ip} addr add ${step.address} dev ${step.name}`]
    case "addr-del":
      return [`${ip} addr del ${step.address} dev ${step.name}`]
    case "route-replace":
      return [`${ip} route replace default via ${step.via} dev ${step.name}`]
    case "rate-set": {
      const { burstBytes, limitBytes } = tokenBucketOf(step.rateBits, step.mtu)
      const bucket = `rate ${step.rateBits}bit burst ${burstBytes} limit ${limitBytes}`
      return [`tc -n ${ns} qdisc replace dev ${step.name} root tbf ${bucket}`]
    }
    case "rate-del":
      return [`tc -n ${ns} qdisc del dev ${step.name} root`]
    case "neighbours-flush":
      return [`${ip} neigh flush all`]
    case "forwarding-on":
      return [`ip netns exec ${ns} sysctl -w ${FORWARDING_KEYS[4]}=1`]
    case "connections-flush":
      return [`ip netns exec ${ns} conntrack -F`]
    case "table-replace":
      return tableCommands(step.table).map((words) => `ip netns exec ${ns} nft ${words}`)
    default:
      return unreachable(step)
  }
}

export interface ObservedLink {
  index: number
  mtu: number
  up: boolean
  /** Name of the bridge that the interface belongs to. */
  master: string | null
  rateBytes: number | null
}

/** A host's end of a cable. */
interface ObservedEnd {
  link: ObservedLink | null
  /** IPv4 addresses of `link`, with prefix length. */
  addresses: string[]
}

/** The network namespace of a host. */
export interface ObservedHost extends ObservedEnd {
  loUp: boolean
  /** IPv4 addresses of `lo`, with prefix length. */
  loopback: string[]
  gateway: string | null
  /** The state of a site's router; set only for a host with LAN_LINK. `rules` are the `ruleComments` of its table. */
  router?: ObservedEnd & { isForwarding: boolean; rules: string[] }
}

export interface ObservedUnderlay {
  /** The namespace of the switch; null if it does not exist. */
  switch: { loUp: boolean; bridgeUp: boolean | null; ports: ReadonlyMap<string, ObservedLink> } | null
  hosts: ReadonlyMap<string, ObservedHost>
}

export const NO_UNDERLAY: ObservedUnderlay = { switch: null, hosts: new Map() }

export function planUnderlay(wanted: DesiredUnderlay, observed: ObservedUnderlay): UnderlayStep[] {
  const steps: UnderlayStep[] = []
  if (observed.switch === null) steps.push({ do: "netns-add", ns: SWITCH_NAMESPACE })
  if (!observed.switch?.loUp) steps.push({ do: "lo-up", ns: SWITCH_NAMESPACE })
  if (observed.switch === null || observed.switch.bridgeUp === null)
    steps.push({ do: "bridge-add", ns: SWITCH_NAMESPACE, name: SWITCH_BRIDGE, index: SWITCH_BRIDGE_INDEX })
  else if (!observed.switch.bridgeUp)
    steps.push({ do: "link-set", ns: SWITCH_NAMESPACE, name: SWITCH_BRIDGE, up: true })
  const ports = observed.switch?.ports ?? new Map<string, ObservedLink>()
  const state = { ports, indexes: new Set([...ports.values()].map((port) => port.index)) }
  for (const { name: site } of wanted.hosts.filter(({ router }) => router)) {
    const ns = SWITCH_NAMESPACE
    const name = SITE_BRIDGE_PREFIX + site
    if (!ports.has(name)) steps.push({ do: "bridge-add", ns, name, index: freeIndex(state.indexes) })
    else if (!ports.get(name)!.up) steps.push({ do: "link-set", ns, name, up: true })
  }
  for (const host of wanted.hosts) steps.push(...planHost(host, observed.hosts.get(host.name), state))
  // In a lab with sites, the neighbour caches are flushed after a move: an address may have another owner now, and a
  // host that has moved has other neighbours at the same addresses.
  const hasMoved = steps.some((step) => step.do === "addr-add" || (step.do === "link-set" && step.master))
  if (!hasMoved || !wanted.hosts.some(({ router }) => router)) return steps
  const running = wanted.hosts.filter(({ name }) => observed.hosts.has(name))
  return [...steps, ...running.map(({ name }): UnderlayStep => ({ do: "neighbours-flush", ns: name }))]
}

/** The switch's links by name, and the interface indexes that existing and planned links use. */
interface Switch {
  ports: ReadonlyMap<string, ObservedLink>
  indexes: Set<number>
}

function planHost(host: UnderlayHost, own: ObservedHost | undefined, state: Switch): UnderlayStep[] {
  const { name, loopback, gateway } = host
  const steps: UnderlayStep[] = []
  if (!own) steps.push({ do: "netns-add", ns: name })
  if (!own?.loUp) steps.push({ do: "lo-up", ns: name })
  const cable = planCable(host, { port: name, host: name, device: HOST_LINK, deviceIndex: HOST_LINK_INDEX }, own, state)
  steps.push(...cable)
  const onLoopback = (own?.loopback ?? []).filter((address) => !address.startsWith("127."))
  if (loopback !== null) steps.push(...planAddresses(name, "lo", [loopback], onLoopback))
  // The kernel deletes the default route together with the address that leads to its gateway.
  const losesRoute = cable.some((step) => step.do === "cable-add" || step.do === "addr-del")
  if (gateway !== null && (losesRoute || own?.gateway !== gateway))
    steps.push({ do: "route-replace", ns: name, name: HOST_LINK, via: gateway })
  return [...steps, ...planRouter(host, own?.router, state)]
}

/** Plans the steps for a site's router. Its rules come first, so that no packet is forwarded without them. */
function planRouter(host: UnderlayHost, own: ObservedHost["router"], state: Switch): UnderlayStep[] {
  const { name: ns, router } = host
  if (!router) return []
  const steps: UnderlayStep[] = []
  if (!Bun.deepEquals(own?.rules, wantedComments(router.table))) {
    steps.push({ do: "table-replace", ns, table: router.table })
    // Conntrack is flushed: tracked connections would keep their translation, and their replies would pass.
    if (own) steps.push({ do: "connections-flush", ns })
  }
  if (!own?.isForwarding) steps.push({ do: "forwarding-on", ns })
  const ends = { port: ROUTER_PORT_PREFIX + ns, host: ns, device: LAN_LINK, deviceIndex: LAN_LINK_INDEX }
  const lan = { ...host, bridge: SITE_BRIDGE_PREFIX + ns, addresses: [router.address] }
  return [...steps, ...planCable(lan, ends, own, state)]
}

/** Plans the steps for one cable. The cable is created again if one of its ends is missing. */
function planCable(host: UnderlayHost, ends: CableEnds, own: ObservedEnd | undefined, state: Switch): UnderlayStep[] {
  const { name, mtu, addresses } = host
  const port = state.ports.get(ends.port)
  const link = own?.link && port ? own.link : null
  const steps: UnderlayStep[] = []
  if (link === null)
    steps.push({ do: "cable-add", ns: SWITCH_NAMESPACE, ...ends, index: freeIndex(state.indexes), mtu })
  const fresh = { up: false, mtu, master: null, rateBytes: null }
  // A cable that should be unplugged is not set up here: `setFaults` controls its state.
  const near = link === null ? fresh : { ...port!, up: port!.up || !host.plugged }
  const far = link ?? fresh
  const present = link === null ? [] : own!.addresses.filter((each) => !host.keepsOthers || addresses.includes(each))
  return [
    ...steps,
    ...planLink(SWITCH_NAMESPACE, ends.port, near, mtu, host.bridge),
    ...planLink(name, ends.device, far, mtu, null),
    ...planRate(SWITCH_NAMESPACE, ends.port, near.rateBytes, host),
    ...planRate(name, ends.device, far.rateBytes, host),
    ...planAddresses(name, ends.device, addresses, present),
  ]
}

function freeIndex(indexes: Set<number>): number {
  let index = SWITCH_BRIDGE_INDEX + 1
  while (indexes.has(index)) index++
  indexes.add(index)
  return index
}

type LinkNow = Pick<ObservedLink, "up" | "mtu"> & Partial<Pick<ObservedLink, "master">>

function planLink(ns: string, name: string, now: LinkNow, mtu: number, master: string | null): UnderlayStep[] {
  const change = {
    ...(now.mtu !== mtu && { mtu }),
    ...(master !== null && now.master !== master && { master }),
    ...(!now.up && { up: true }),
  }
  return Object.keys(change).length === 0 ? [] : [{ do: "link-set", ns, name, ...change }]
}

function planRate(ns: string, name: string, rateBytes: number | null, { rateBits, mtu }: UnderlayHost): UnderlayStep[] {
  if (rateBits === null) return rateBytes === null ? [] : [{ do: "rate-del", ns, name }]
  if (rateBytes === tokenBucketOf(rateBits, mtu).rateBytes) return []
  return [{ do: "rate-set", ns, name, rateBits, mtu }]
}

/**
 * Plans the addresses of an interface. Deletions come first and in reverse order, because the kernel deletes a subnet's
 * later addresses together with its first.
 */
function planAddresses(ns: string, name: string, wanted: string[], present: string[]): UnderlayStep[] {
  const surplus = present.filter((address) => !wanted.includes(address)).toReversed()
  const isKept = (address: string) => present.includes(address) && (surplus.length === 0 || present[0] === address)
  return [
    ...surplus.map((address): UnderlayStep => ({ do: "addr-del", ns, name, address })),
    ...wanted
      .filter((address) => !isKept(address))
      .map((address): UnderlayStep => ({ do: "addr-add", ns, name, address })),
  ]
}
