/**
 * Follows packets through the rules of nf_tables, as `nft monitor trace` does. A separate table marks the packets for
 * tracing. That table belongs to the socket (Linux 5.12), so the kernel removes it when the socket is closed, even
 * after a crash.
 */
import { tryOr } from "../base/errors.ts"
import type { NamespaceRef } from "../linux/namespaces.ts"
import { FAMILY_INET, NetfilterSocket, type NftChange } from "./nfnetlink.ts"
import { attributesOf, readString } from "./nf-attributes.ts"

const NFNLGRP_NFTRACE = 9
/** The attribute numbers of enum nft_trace_attributes (include/uapi/linux/netfilter/nf_tables.h). */
const TRACE = { table: 1, chain: 2, handle: 3, verdict: 5, id: 6, network: 8, transport: 9, policy: 16 } as const
const VERDICT_CODE = 1
const VERDICTS: Record<number, RuleVerdict["verdict"]> = { 0: "drop", 1: "accept" }
const FAMILIES: Record<number, string> = { 1: "inet", 2: "ip", 5: "netdev", 7: "bridge", 10: "ip6" }
/** The maximum number of datagrams in one read. Other programs may trace at the same time, at any rate. */
const DATAGRAMS_MAX = 2_048
/**
 * The socket is read only after the probes, and the kernel's default buffer holds the messages of about a dozen packets.
 * A rule that drops only some packets would often be missed.
 */
const BUFFER_BYTES = DATAGRAMS_MAX * 1_024

export interface RuleVerdict {
  /** The number that the verdicts about one packet share. */
  id: number
  /** The verdict on the packet. A NAT rule is reported as `accept`. */
  verdict: "accept" | "drop"
  /** The table's family as `nft` names it, such as `inet`. */
  family: string
  table: string
  chain: string
  /** The handle of the rule that gave the verdict, or null if it was the chain's policy. */
  handle: number | null
  /** The packet's headers as it entered the table. ARP has an empty transport header. */
  network: Buffer
  transport: Buffer
}

export interface TableCreation {
  family: number
  changes: readonly NftChange[]
}

export class NftTrace {
  readonly #socket: NetfilterSocket

  /**
   * Starts a trace. `changes` must create an owned table of the family `inet`. Throws `LinuxError` if the kernel cannot
   * trace. `optional` creates further owned tables, which are left out if the kernel refuses them.
   */
  constructor(namespace: NamespaceRef, changes: readonly NftChange[], optional: readonly TableCreation[] = []) {
    this.#socket = NetfilterSocket.open(namespace)
    try {
      this.#socket.commit(changes, FAMILY_INET)
      for (const table of optional) tryOr(undefined, () => this.#socket.commit(table.changes, table.family))
      this.#socket.subscribe(NFNLGRP_NFTRACE, BUFFER_BYTES)
    } catch (error) {
      this.close()
      throw error
    }
  }

  /** Returns the final verdicts since the last call, including those about packets that other programs trace. */
  read(): RuleVerdict[] {
    const verdicts: RuleVerdict[] = []
    // Only the first message about a packet in a table has its headers.
    const headers = new Map<number, Pick<RuleVerdict, "network" | "transport">>()
    for (const { family, attributes } of this.#socket.notifications(DATAGRAMS_MAX)) {
      const found = attributesOf(attributes)
      const id = found.get(TRACE.id)?.readUInt32BE(0) ?? 0
      const network = found.get(TRACE.network)
      const transport = found.get(TRACE.transport)
      if (network) headers.set(id, { network, transport: transport ?? Buffer.alloc(0) })
      const ruleVerdict = found.get(TRACE.verdict)
      const code = ruleVerdict ? attributesOf(ruleVerdict).get(VERDICT_CODE) : found.get(TRACE.policy)
      const verdict = code && VERDICTS[code.readInt32BE(0)]
      const packet = headers.get(id)
      if (!verdict || !packet) continue
      const handle = ruleVerdict ? Number(found.get(TRACE.handle)?.readBigUInt64BE(0) ?? 0) : null
      const table = readString(found.get(TRACE.table))
      const chain = readString(found.get(TRACE.chain))
      verdicts.push({ id, verdict, family: FAMILIES[family] ?? String(family), table, chain, handle, ...packet })
    }
    return verdicts
  }

  close(): void {
    this.#socket.close()
  }
}
