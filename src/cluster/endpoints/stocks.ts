/** Grants the nodes their shares of addresses, keeps other decisions off them, and gets addresses back. */
import { OvlError } from "../../base/errors.ts"
import { randomHex } from "../../base/random.ts"
import { hasPosition, isGrantable, positionOf, slotsFor } from "../../model/addresses/stock.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { SHARE_ENTRIES_MAX } from "../../model/nodes/stock.ts"
import * as keys from "../../model/store/keys.ts"
import { mayServe } from "../../model/tenants/tenant.ts"
import { CLUSTER_VERSION, isAtLeast } from "../../model/versions.ts"
import type { Compare, Store } from "../../store/store.ts"
import type { ClusterContext } from "../context.ts"
import type { Records } from "../draft.ts"
import { nodesInCluster } from "../nodes/node-records.ts"
import { versionedNodeInCluster } from "../nodes/nodes.ts"
import { put, unchangedKey, unchangedRecord, writeRecord } from "../records.ts"
import type { RequestCalls } from "../requests/adapter.ts"
import type { Answer, Params } from "../rpc/methods.ts"
import { type Decision, NO_CHANGE, noChange, NODES_LOCK } from "../transactions.ts"

/** How long the leader waits for nodes to give addresses up. The caller of the refused request waits 3 s. */
const RELEASE_WAIT_MS = 2_000

/** Replaces a node's share. Errors: node_not_found, not_member. */
export async function claimShare(
  { store, transactions }: ClusterContext,
  { id, serial, share, isHeld }: Params<"claimShare">,
): Promise<Answer<"claimShare">> {
  const { result: isGranted, revision } = await transactions.run([NODES_LOCK], (): Decision<boolean> => {
    const { node } = versionedNodeInCluster(store, id)
    const others = nodesInCluster(store).filter((each) => each.id !== id)
    const isValid = !share || (share.slot < share.slots && Object.keys(share.depths).length <= SHARE_ENTRIES_MAX)
    // A node that is limited to tenants is not trusted with the shares of others.
    const isFree = !share || isGrantable(share, others, isHeld && !node.tenants)
    if (!isValid || !isFree || serial !== (node.stock?.serial ?? 0)) return noChange(false)
    return { ...stockChanges(store, [node], () => ({ share })), result: true }
  })
  return { isGranted, revision }
}

/** Call after the store has lost changes, which may have granted any share to any member. */
export async function doubtShares({ store, transactions }: Pick<ClusterContext, "store" | "transactions">) {
  await transactions.change([NODES_LOCK], () => {
    const members = nodesInCluster(store)
    if (slotsFor(members.length) === null) return NO_CHANGE
    return stockChanges(store, members, ({ stock }) => ({ share: stock?.share ?? null, isInDoubt: true }))
  })
}

function stockChanges(
  store: Store,
  nodes: readonly NodeRecord[],
  stockOf: (node: NodeRecord) => Omit<NonNullable<NodeRecord["stock"]>, "serial">,
): Decision<null> {
  const changed = (node: NodeRecord) => ({
    ...node,
    stock: { ...stockOf(node), serial: (node.stock?.serial ?? 0) + 1 },
  })
  return {
    compare: [sharesUnchanged(store), ...nodes.map(({ id }) => unchangedRecord(store, "nodes", id))],
    operations: [
      ...nodes.flatMap((node) => writeRecord("nodes", changed(node), node)),
      put(keys.SHARES_CHANGED_KEY, store.revision),
    ],
    result: null,
  }
}

/** The comparison for every decision that gives out an address which a share can have. */
export function sharesUnchanged(store: Records): Compare {
  return unchangedKey(store, keys.SHARES_CHANGED_KEY)
}

/** Finds the nodes whose stock has an address of one network. An instance serves one decision only. */
export class StockCheck {
  /** The nodes whose stocks `has` has met. */
  readonly #met = new Set<NodeRecord>()

  constructor(
    private readonly store: Records,
    private readonly network: NetworkRecord,
  ) {}

  /** An address that an endpoint or a reservation has is in no stock, so it may pass directly to a successor. */
  holdersOf(address: string): NodeRecord[] {
    const { store, network } = this
    const position = positionOf(network, address)
    if (position === null) return []
    if (store.get(keys.addressKey(network.id, address)) || store.get(keys.reservedAddressKey(network.id, address)))
      return []
    return nodesInCluster(store).filter((node) => {
      const { id, stock, version } = node
      if (!stock || !mayServe(node, network.tenant)) return false
      // The last release uses no stock. The version in a restored record may be outdated until its node is alive.
      const hasStocks = isAtLeast(version, CLUSTER_VERSION)
      if (stock.isInDoubt) return hasStocks || !store.get(keys.aliveKey(id))
      return hasStocks && stock.share !== null && hasPosition(stock.share, network, position)
    })
  }

  has(address: string): boolean {
    const holders = this.holdersOf(address)
    for (const node of holders) this.#met.add(node)
    return holders.length > 0
  }

  /** Errors: address_taken (conflict). */
  requireFree(address: string): void {
    const holders = this.holdersOf(address)
    if (holders.length === 0) return
    const message = `address ${address} on network ${this.network.name}: kept for starts without a server`
    const position = positionOf(this.network, address)
    throw new HeldInStock("address_taken", message, { networkId: this.network.id, position }, holders)
  }

  /** Returns the refusal for a pool without a free address, which names the stocks that `has` has met. */
  exhausted(refusal: OvlError): OvlError {
    if (this.#met.size === 0) return refusal
    const message = `${refusal.message}; the rest is kept for starts without a server`
    return new HeldInStock(refusal.code, message, { networkId: this.network.id, position: null }, [...this.#met])
  }
}

/** A refusal that ends when nodes give addresses up. Other processes receive it as a plain error. */
class HeldInStock extends OvlError {
  constructor(
    code: OvlError["code"],
    message: string,
    readonly wanted: { networkId: string; position: number | null },
    readonly holders: readonly NodeRecord[],
  ) {
    super(code, `${message} by ${holders.map(({ name }) => `node ${name}`).join(", ")}`, {
      hint: "a node gives such addresses up while it reaches a server: start its daemon; if it is gone for good, `ovl node rm` removes it with its endpoints",
    })
  }
}

/** Runs a request, and again each time that nodes have given up addresses for which it was refused. */
export async function overStocks<T>(
  { store, clock, random }: ClusterContext,
  requests: Pick<RequestCalls, "queryRound">,
  asker: string,
  request: () => Promise<T>,
): Promise<T> {
  const end = clock.monotonic() + RELEASE_WAIT_MS
  for (;;) {
    try {
      return await request()
    } catch (error) {
      if (!(error instanceof HeldInStock)) throw error
      const nodeIds = error.holders.flatMap(({ id }) => (store.get(keys.aliveKey(id)) ? id : []))
      const timeoutMs = Math.floor(end - clock.monotonic())
      if (nodeIds.length === 0 || timeoutMs <= 0) throw error
      const query = { asker, round: randomHex(random, 16), name: "releaseStock", params: error.wanted }
      const { reports } = await requests.queryRound({ ...query, nodeIds, timeoutMs }).catch(() => ({ reports: [] }))
      if (!reports.some(({ answer }) => answer === true)) throw error
    }
  }
}
