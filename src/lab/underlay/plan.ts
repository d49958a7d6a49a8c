/**
 * Plans the steps from the observed to the desired underlay. Pure. Unplugged cables are faults (`../faults`),
 * which are applied last, because the cluster can only be created while all hosts are connected.
 */
import { SWITCH_NAMESPACE } from "../paths.ts"
import {
  type DesiredUnderlay,
  HOST_LINK,
  HOST_LINK_INDEX,
  SWITCH_BRIDGE,
  SWITCH_BRIDGE_INDEX,
  tokenBucketOf,
  type UnderlayHost,
} from "./desired.ts"
import { unreachable } from "../../base/assert.ts"

// Steps that change an underlay. Each corresponds to one `ip` or `tc` command, which `--dry-run` prints with
// namespaces named `<lab>.<host>`, as if `ip netns` had created them.

/** `ns`: a host, or SWITCH_NAMESPACE. */
export type UnderlayStep =
  | { do: "netns-add"; ns: string }
  | { do: "lo-up"; ns: string }
  | { do: "bridge-add"; ns: string }
  | { do: "cable-add"; ns: string; host: string; index: number; mtu: number }
  | { do: "link-set"; ns: string; name: string; mtu?: number; master?: string; up?: boolean }
  | { do: "addr-add" | "addr-del"; ns: string; name: string; address: string }
  | { do: "route-replace"; ns: string; name: string; via: string }
  | { do: "rate-set"; ns: string; name: string; rateBits: number; mtu: number }
  | { do: "rate-del"; ns: string; name: string }

export function renderStep(lab: string, step: UnderlayStep): string[] {
  const ns = `${lab}.${step.ns}`
  const ip = `ip -n ${ns}`
  switch (step.do) {
    case "netns-add":
      return [`ip netns add ${ns}`]
    case "lo-up":
      return [`${ip} link set lo up`]
    case "bridge-add":
      return [`${ip} link add ${SWITCH_BRIDGE} index ${SWITCH_BRIDGE_INDEX} up type bridge mcast_snooping 0`]
    case "cable-add": {
      const peer = `peer ${HOST_LINK} index ${HOST_LINK_INDEX} mtu ${step.mtu} netns ${lab}.${step.host}`
      return [`${ip} link add ${step.host} index ${step.index} mtu ${step.mtu} type veth ${peer}`]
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

/** The network namespace of a host. */
export interface ObservedHost {
  loUp: boolean
  /** The host's end of its cable. */
  link: ObservedLink | null
  /** IPv4 addresses of `link`, with prefix length. */
  addresses: string[]
  /** IPv4 addresses of `lo`, with prefix length. */
  loopback: string[]
  gateway: string | null
}

export interface ObservedUnderlay {
  /** Null if the switch does not exist. */
  switch: { loUp: boolean; bridgeUp: boolean | null; ports: ReadonlyMap<string, ObservedLink> } | null
  hosts: ReadonlyMap<string, ObservedHost>
}

export const NO_UNDERLAY: ObservedUnderlay = { switch: null, hosts: new Map() }

export function planUnderlay(wanted: DesiredUnderlay, observed: ObservedUnderlay): UnderlayStep[] {
  const steps: UnderlayStep[] = []
  if (observed.switch === null) steps.push({ do: "netns-add", ns: SWITCH_NAMESPACE })
  if (!observed.switch?.loUp) steps.push({ do: "lo-up", ns: SWITCH_NAMESPACE })
  if (observed.switch === null || observed.switch.bridgeUp === null)
    steps.push({ do: "bridge-add", ns: SWITCH_NAMESPACE })
  else if (!observed.switch.bridgeUp)
    steps.push({ do: "link-set", ns: SWITCH_NAMESPACE, name: SWITCH_BRIDGE, up: true })
  const ports = observed.switch?.ports ?? new Map<string, ObservedLink>()
  const indexes = new Set([...ports.values()].map((port) => port.index))
  for (const host of wanted.hosts) {
    const own = observed.hosts.get(host.name) ?? null
    steps.push(...planHost(host, own, ports.get(host.name) ?? null, indexes))
  }
  return steps
}

/** A cable is created again if one of its ends is missing. */
function planHost(
  host: UnderlayHost,
  own: ObservedHost | null,
  port: ObservedLink | null,
  indexes: Set<number>,
): UnderlayStep[] {
  const { name, mtu } = host
  const steps: UnderlayStep[] = []
  if (own === null) steps.push({ do: "netns-add", ns: name })
  if (!own?.loUp) steps.push({ do: "lo-up", ns: name })
  const link = own?.link && port ? own.link : null
  if (link === null) steps.push({ do: "cable-add", ns: SWITCH_NAMESPACE, host: name, index: freeIndex(indexes), mtu })
  const fresh = { up: false, mtu, master: null, rateBytes: null }
  // A cable that should be unplugged is left to `enforceFaults`.
  const near = link === null ? fresh : { ...port!, up: port!.up || !host.plugged }
  const hostEnd = link ?? { up: false, mtu, rateBytes: null }
  steps.push(
    ...planLink(SWITCH_NAMESPACE, name, near, mtu, SWITCH_BRIDGE),
    ...planLink(name, HOST_LINK, hostEnd, mtu, null),
  )
  steps.push(
    ...planRate(SWITCH_NAMESPACE, name, near.rateBytes, host),
    ...planRate(name, HOST_LINK, hostEnd.rateBytes, host),
  )
  const addresses = link === null ? [] : (own?.addresses ?? [])
  if (!addresses.includes(host.address))
    steps.push({ do: "addr-add", ns: name, name: HOST_LINK, address: host.address })
  if (host.loopback !== null) steps.push(...planOutside(host, addresses, own?.loopback ?? []))
  if (host.gateway !== null && (link === null || own?.gateway !== host.gateway))
    steps.push({ do: "route-replace", ns: name, name: HOST_LINK, via: host.gateway })
  return steps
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

/** Removes all other addresses of the outside host. On nodes, addresses that were added by hand stay. */
function planOutside(
  { name, address, loopback }: UnderlayHost,
  addresses: string[],
  onLoopback: string[],
): UnderlayStep[] {
  const steps: UnderlayStep[] = []
  for (const other of addresses)
    if (other !== address) steps.push({ do: "addr-del", ns: name, name: HOST_LINK, address: other })
  for (const other of onLoopback)
    if (other !== loopback && !other.startsWith("127."))
      steps.push({ do: "addr-del", ns: name, name: "lo", address: other })
  if (!onLoopback.includes(loopback!)) steps.push({ do: "addr-add", ns: name, name: "lo", address: loopback! })
  return steps
}
