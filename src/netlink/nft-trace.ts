/**
 * Follows packets through the rules of nf_tables, as `nft monitor trace` does. A table of its own marks them. It belongs to
 * the socket (Linux 5.12), so the kernel removes it when the socket is closed, also after a crash.
 */
import type { NamespaceRef } from "../linux/namespaces.ts"
import { attributesOf, FAMILY_INET, NetfilterSocket, type NftChange, textOf } from "./nfnetlink.ts"

const NFNLGRP_NFTRACE = 9
/** enum nft_trace_attributes (include/uapi/linux/netfilter/nf_tables.h). */
const TRACE = { table: 1, chain: 2, handle: 3, verdict: 5, id: 6, network: 8, transport: 9, policy: 16 } as const
const VERDICT_CODE = 1
const VERDICTS: Record<number, RuleVerdict["verdict"]> = { 0: "drop", 1: "accept" }
const FAMILIES: Record<number, string> = { 1: "inet", 2: "ip", 5: "netdev", 7: "bridge", 10: "ip6" }
/** Bounds a read: other programs may trace at the same time, at any rate. */
const DATAGRAMS_MAX = 2_048

export interface RuleVerdict {
  /** A NAT rule is reported as `accept`. */
  verdict: "accept" | "drop"
  /** As `nft` names them. */
  family: string
  table: string
  chain: string
  /** Null: the chain's policy. */
  handle: number | null
  /** The packet's headers as it entered the table. */
  network: Buffer
  transport: Buffer
}

export class NftTrace {
  readonly #socket: NetfilterSocket

  /** `changes` create the owned table, of the family `inet`. Throws `LinuxError` where the kernel cannot. */
  constructor(namespace: NamespaceRef, changes: readonly NftChange[]) {
    this.#socket = NetfilterSocket.open(namespace)
    try {
      this.#socket.commit(changes, FAMILY_INET)
      this.#socket.subscribe(NFNLGRP_NFTRACE)
    } catch (error) {
      this.close()
      throw error
    }
  }

  /** The final verdicts since the last call, also those about packets that others trace. */
  read(): RuleVerdict[] {
    const verdicts: RuleVerdict[] = []
    // Only the first message about a packet in a table has its headers.
    const headers = new Map<number | undefined, Pick<RuleVerdict, "network" | "transport">>()
    for (const { family, attributes } of this.#socket.notifications(DATAGRAMS_MAX)) {
      const found = attributesOf(attributes)
      const id = found.get(TRACE.id)?.readUInt32BE(0)
      const [network, transport] = [found.get(TRACE.network), found.get(TRACE.transport)]
      if (network && transport) headers.set(id, { network, transport })
      const ofRule = found.get(TRACE.verdict)
      const code = ofRule ? attributesOf(ofRule).get(VERDICT_CODE) : found.get(TRACE.policy)
      const [verdict, packet] = [code && VERDICTS[code.readInt32BE(0)], headers.get(id)]
      if (!verdict || !packet) continue
      const handle = ofRule ? Number(found.get(TRACE.handle)?.readBigUInt64BE(0) ?? 0) : null
      const [table, chain] = [textOf(found.get(TRACE.table)), textOf(found.get(TRACE.chain))]
      verdicts.push({ verdict, family: FAMILIES[family] ?? String(family), table, chain, handle, ...packet })
    }
    return verdicts
  }

  close(): void {
    this.#socket.close()
  }
}
