/**
 * The desired underlay of a lab: a bridge in a network namespace of its own (the switch), a veth pair (cable) to each host
 * and to the outside host. Pure.
 */
import type { Topology } from "../topology.ts"
import { bareIp } from "../../model/addresses/ip.ts"

/** Longest time that a packet waits in the queue of a rate-limited cable. */
const RATE_LATENCY_MS = 50
/** Size of the token bucket: the traffic of this time, but at least RATE_BURST_MIN_BYTES. */
const RATE_BURST_MS = 10
const RATE_BURST_MIN_BYTES = 16_384

export const SWITCH_BRIDGE = "underlay0"
/** Name of every host's interface on the underlay. */
export const HOST_LINK = "eth0"
/**
 * Interface indexes are fixed so that the two ends of a cable never have the same one: hosts use 2, the switch uses 2 for
 * its bridge and higher ones for cables. With equal indexes the kernel (net/core/link_watch.c) does not recognise a linked
 * pair and reports carrier changes up to a second late.
 */
export const HOST_LINK_INDEX = 2
export const SWITCH_BRIDGE_INDEX = 2

/** A host on the underlay: a node, or the outside host. */
export interface UnderlayHost {
  name: string
  /** Address of HOST_LINK, with prefix length. */
  address: string
  /** Additional address of `lo`, with prefix length. */
  loopback: string | null
  gateway: string | null
  mtu: number
  /** Bits per second in each direction; null for no limit. */
  rateBits: number | null
  plugged: boolean
}

export interface DesiredUnderlay {
  hosts: UnderlayHost[]
}

export function desiredUnderlay(topology: Topology): DesiredUnderlay {
  const { hosts, outside, underlay } = topology
  const gateway = bareIp(outside.underlay)
  const nodes = hosts.map(({ name, address, mtu, rateBits, cable }): UnderlayHost => {
    return { name, address, loopback: null, gateway, mtu, rateBits, plugged: cable === "up" }
  })
  const outsideHost: UnderlayHost = {
    name: outside.name,
    address: outside.underlay,
    loopback: outside.address,
    gateway: null,
    mtu: underlay.mtu,
    rateBits: null,
    plugged: true,
  }
  return { hosts: [...nodes, outsideHost] }
}

/** Parameters of the tbf qdisc for a rate. */
export function tokenBucketOf(
  rateBits: number,
  mtu: number,
): { rateBytes: number; burstBytes: number; limitBytes: number } {
  const rateBytes = Math.floor(rateBits / 8)
  const ofMs = (ms: number) => Math.ceil((rateBytes * ms) / 1_000)
  const burstBytes = Math.max(RATE_BURST_MIN_BYTES, 2 * mtu, ofMs(RATE_BURST_MS))
  return { rateBytes, burstBytes, limitBytes: burstBytes + ofMs(RATE_LATENCY_MS) }
}
