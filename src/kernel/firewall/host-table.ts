/**
 * The host's nf_tables table `inet ovl`: the filters of VXLAN, of sources and of takeovers, the guard of the egress
 * bridge, the published ports, and the records of forwarded connections.
 */
import { isErrno, nullOnErrno, unlessRefused } from "../../linux/errno.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import type { FirewallState, PublishedPort } from "../../model/kernel/firewall.ts"
import type { Table, Chain } from "../tables/table.ts"
import { forwardingChains, forwardingSets } from "./forwarding-records.ts"
import { portElements, portFamilies, portMapChains, portMaps } from "./port-map.ts"
import { sourceFilterChain } from "./source-filter.ts"
import { takeoverChains } from "./takeover-filter.ts"
import { OwnedTable } from "../tables/owned-table.ts"
import { UNSUPPORTED } from "../../netlink/nfnetlink.ts"
import { type Contents, NO_CONTENTS } from "../tables/contents.ts"
import { DROP, rule, toText, ACCEPT } from "./rule.ts"
import { dport, not, l4proto } from "./matches.ts"
import { NODE_SETS, nodeElements, vxlanRules } from "./vxlan-filter.ts"
import { bridgeGuardChains, bridgeGuardContents, markResetRules } from "./bridge-guard.ts"
import { bridgedMarking } from "./bridged-mark.ts"
import { IP_PRIORITY } from "../../netlink/nft-changes.ts"

export const HOST_TABLE = "ovl"

type TableState = Pick<FirewallState, "egress"> & Partial<FirewallState>

/** The filter of VXLAN and the guard of the egress bridge share this chain, since each base chain slows every frame. */
const INPUT_CHAIN: Chain = { name: "from-nodes", hook: "input", priority: IP_PRIORITY.filter - 1, rules: [] }

/** Returns the rules that change with the networks and routes, by chain. They are written without replacing the table. */
export function hostChains(state: TableState): Contents["chains"] {
  const { egress, vxlan } = state
  const chains = new Map(bridgeGuardContents(state))
  const resets = egress ? markResetRules(egress) : []
  if (!vxlan) return egress ? chains.set(INPUT_CHAIN.name, resets) : chains
  const others = [not(l4proto("udp")), not(dport("udp", vxlan.port))].map((match) => rule([match], ACCEPT))
  return chains.set(INPUT_CHAIN.name, vxlanRules(vxlan, DROP, { afterNodes: [...resets, ...others] }))
}

export function hostTable(state: TableState, hasPortMap: boolean, mayRecord = true): Table {
  const { egress, vxlan } = state
  const families = hasPortMap ? portFamilies(state) : []
  const isRecording = mayRecord && hasWayOut(state)
  const ofEgress = isRecording ? forwardingChains(state) : egress && [sourceFilterChain(egress)]
  const bridged = bridgedMarking(state)
  const chains = [
    ...bridged.chains,
    ...(ofEgress ?? []),
    ...(vxlan || egress ? [INPUT_CHAIN] : []),
    ...(egress ? bridgeGuardChains(egress) : []),
    ...takeoverChains(state.formerOwners),
    ...portMapChains(families, state.tunnel === true),
  ]
  const expiringSets = { ...(isRecording && forwardingSets(state)), ...bridged.expiringSets }
  return {
    family: "inet",
    name: HOST_TABLE,
    chains,
    sets: vxlan ? NODE_SETS : {},
    maps: portMaps(families),
    expiringSets,
  }
}

function hasWayOut({ egress, gatewayBridge }: TableState): boolean {
  return egress !== null || gatewayBridge !== undefined
}

export class HostTable {
  /**
   * False once the kernel has refused the nf_tables maps of published ports, or their rules. Published ports are then
   * rules of iptables.
   */
  hasPortMap = true
  /** False once the kernel has refused the records of forwarded connections. Egress and ports are then not observed. */
  private mayRecord = true
  /** The result of `hostChains` that `apply` has last written. */
  private chains: Contents["chains"] | null = null

  /**
   * Returns true if the host's table `inet ovl` is as wanted. On a kernel whose nf_tables lacks the family `inet` it
   * returns true too, unless VXLAN needs its filter, or published ports still have to move to iptables.
   */
  matches(state: TableState): boolean {
    return (
      nullOnErrno(UNSUPPORTED, () => this.table(state).matches(this.contents(state))) ??
      !(this.hasMaps(state) || state.vxlan)
    )
  }

  /**
   * Writes the host's table `inet ovl`, or removes it if it would have no chains. Returns false if the table was
   * already as wanted.
   */
  apply(state: TableState): boolean {
    try {
      const contents = this.contents(state)
      const hasChangedChains = this.changeChains(state, contents.chains)
      return this.table(state).ensure(contents) || hasChangedChains
    } catch (error) {
      if (this.mayRecord && hasWayOut(state) && isErrno(error, "ENOENT", ...UNSUPPORTED)) {
        this.mayRecord = false
        return this.apply(state)
      }
      const hasMaps = this.hasMaps(state)
      // ENOENT: the kernel lacks the chain type `nat`, or an expression.
      if (!isErrno(error, ...UNSUPPORTED, ...(hasMaps ? ["ENOENT"] : []))) throw error
      if (!hasMaps && state.vxlan) throw error
      if (!hasMaps) return false
      // The maps may have been all that the kernel refuses, so the records get another try.
      this.hasPortMap = false
      this.mayRecord = true
      return this.apply(state)
    }
  }

  /**
   * Removes and adds published ports without reading the table. Returns false, and changes nothing, if the table is not
   * as `apply` left it.
   */
  changePorts(state: TableState, gone: readonly PublishedPort[], added: readonly PublishedPort[]): boolean {
    const families = portFamilies(state)
    const table = new OwnedTable(HOST_NAMESPACE, { family: "inet", name: HOST_TABLE, chains: [] })
    return (
      unlessRefused(() => table.changeElements(portElements(families, gone), portElements(families, added))) !== null
    )
  }

  /** Rewrites the changed chains in place, because a packet may miss a table while that is replaced. */
  private changeChains(state: TableState, chains: Contents["chains"]): boolean {
    const before = this.chains
    this.chains = chains
    const text = (all: Contents["chains"]) => [...all.values()].flat().map(toText).join()
    if (before?.size !== chains.size || text(before) === text(chains)) return false
    const write = () => this.table(state).change({ ...NO_CONTENTS, chains: before }, { ...NO_CONTENTS, chains })
    return nullOnErrno(["ENOENT"], write) !== null
  }

  /**
   * Returns a new `OwnedTable` each time, so that `ensure` reads the kernel: `changePorts` and other programs write
   * between calls.
   */
  private table(state: TableState): OwnedTable {
    return new OwnedTable(HOST_NAMESPACE, hostTable(state, this.hasPortMap, this.mayRecord))
  }

  private contents(state: TableState): Contents {
    const ports = this.hasMaps(state) ? portElements(portFamilies(state), state.egress?.published ?? []) : []
    return { chains: hostChains(state), elements: new Map([...ports, ...nodeElements(state.vxlan).elements]) }
  }

  private hasMaps(state: TableState): boolean {
    return this.hasPortMap && portFamilies(state).length > 0
  }
}
