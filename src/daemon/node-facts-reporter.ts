/**
 * Reports addresses, version, boot id and used VNIs of this node to the cluster. Reports are sent one after another, each
 * with the facts at the time of sending, so that a delayed report cannot restore an old address.
 */
import { localAddresses } from "../agent/host/host-facts.ts"
import { type Identity, saveIdentity } from "../agent/host/identity.ts"
import type { NodeAnnouncement } from "../agent/servers/node-announcement.ts"
import type { LocalNode } from "../agent/node-api.ts"
import { aligned, type Clock, Timer } from "../base/clock.ts"
import { isIPv4 } from "node:net"
import { asOvlError, OvlError, tryOr } from "../base/errors.ts"
import type { Log } from "../base/log.ts"
import { VERSION } from "../base/version.ts"
import type { NodeFacts } from "../cluster/cluster.ts"
import { USED_VNIS_MAX } from "../cluster/rpc/schemas.ts"
import { bootId } from "../linux/process.ts"
import { type Feature, nodesWithout } from "../model/features.ts"
import { formatAddress } from "../transport/address.ts"
import { mayBeBehindNat } from "../cluster/nodes/address-claims.ts"
import type { NodeRecord } from "../model/node.ts"
import { isTranslated } from "../model/tunnel/usage.ts"
import type { Kernel } from "../kernel/kernel.ts"
import { familyOf, formatSubnet, subnetOfInterface } from "../model/addresses/ip.ts"
import { unmapped } from "../model/node-addresses.ts"
import type { ChangeBatch } from "../model/catalog.ts"
import { changedAddressFacts, publicFacts } from "./address-facts.ts"
import type { ObservedAddresses } from "./server/observed-addresses.ts"

/**
 * Used VNIs change without notice. To find them, all namespaces of the host are read, which may take a thousandth of
 * the time at most.
 */
const REPORT_INTERVAL_MS = 60_000
const REPORT_DUTY_FACTOR = 1_000
/** Delay between a possible change of the addresses and their comparison with the record. */
const CHECK_DELAY_MS = 200
/** Shortest time between two such comparisons, and before a report that reached no leader is repeated. */
const CHECK_PAUSE_MS = 1_000

export interface NodeFactsReporterOptions {
  node: Pick<LocalNode, "id" | "role" | "catalog" | "cluster" | "waitForRevision">
  identity: Identity
  dataDir: string
  /** The port on which a server listens for other nodes. */
  peerPort: number
  /** This node's current address. */
  address: string
  /** As given by the user; left out: detected when the address changes. */
  nat?: boolean
  publicAddress?: string
  publicPort?: number
  kernel: Pick<Kernel, "foreignVnis" | "hostFacts">
  /** Until the leader has accepted it, this machine may be a copy of the node. */
  announcement: Pick<NodeAnnouncement, "heard">
  /** Null on a client. */
  observed: ObservedAddresses | null
  clock: Clock
  log: Log
}

export class NodeFactsReporter {
  readonly #o: NodeFactsReporterOptions
  #address: string
  #lastReport: Promise<void> = Promise.resolve()
  /** How long the last search for used VNIs took. */
  #searchMs = 0
  #hasCheckedOptions = false
  #isAnnounced = false
  readonly #timer: Timer
  readonly #check: Timer
  #checkedAt = Number.NEGATIVE_INFINITY
  /** The last report reached no leader, or the cluster may have lost it. */
  #isOwed = false
  /** Every member knew the feature `paths` at the last report; null before the first one. */
  #hadPaths: boolean | null = null

  constructor(options: NodeFactsReporterOptions) {
    this.#o = options
    this.#timer = new Timer(options.clock, () => {
      this.report().catch(() => {})
      this.start()
    })
    this.#check = new Timer(options.clock, () => this.#reportChanges())
    this.#address = options.address
    void options.announcement.heard.then(() => {
      this.#isAnnounced = true
      this.addressesMayHaveChanged()
    })
    options.observed?.onNew(() => this.addressesMayHaveChanged())
  }

  /** Reports periodically. */
  start(): void {
    this.#timer.set(aligned(this.#o.clock, Math.max(REPORT_INTERVAL_MS, REPORT_DUTY_FACTOR * this.#searchMs)))
  }

  close(): void {
    this.#timer.close()
    this.#check.close()
  }

  /**
   * A snapshot may be of a restored cluster, with an old record of this node. An upgraded node may allow further facts,
   * and a node that has moved may have freed this one's address.
   */
  applyBatch({ snapshot, changes }: ChangeBatch): void {
    this.#isOwed ||= snapshot
    const { catalog, id } = this.#o.node
    const isSettled = this.#hadPaths === true && !catalog.nodes.get(id)?.displaced
    if (snapshot || (!isSettled && changes.some(({ type }) => type === "node"))) this.addressesMayHaveChanged()
  }

  addressesMayHaveChanged(): void {
    const pauseMs = this.#checkedAt + CHECK_PAUSE_MS - this.#o.clock.monotonic()
    this.#check.setUnlessPending(Math.max(CHECK_DELAY_MS, pauseMs))
  }

  #reportChanges(): void {
    const { node, clock } = this.#o
    this.#checkedAt = clock.monotonic()
    const known = node.catalog.nodes.get(node.id)
    if (!known || !this.#isAnnounced) return
    const hasPaths = this.#allKnow("paths")
    const isDue = this.#isOwed || hasPaths !== this.#hadPaths
    const hasChanged = () => Object.keys(this.#addressFacts(known)).length > 0
    if (isDue || (hasPaths && tryOr(false, hasChanged))) this.report().catch(() => {})
  }

  #addressFacts(known: NodeRecord): NodeFacts {
    const { kernel, node, observed, publicPort } = this.#o
    const sources = { host: kernel.hostFacts(), catalog: node.catalog, observed, publicPort }
    return changedAddressFacts({ ...known, address: this.#address }, sources)
  }

  /** An attach reports the subnet too, but a restored record may be older than that. */
  #egressFacts(): NodeFacts {
    const { catalog, id } = this.#o.node
    const egress = catalog.endpointsOfNode(id).find((each) => each.egress)?.egress
    return egress ? { egressSubnet: formatSubnet(subnetOfInterface(egress.ip)) } : {}
  }

  #usedVnis(): number[] {
    const start = performance.now()
    const vnis = this.#o.kernel.foreignVnis().slice(0, USED_VNIS_MAX)
    this.#searchMs = performance.now() - start
    return vnis
  }

  /** Sets the node's address; resolves when the cluster has recorded it, rejects with the cluster's error. */
  changeAddress(address: string): Promise<void> {
    this.#address = address
    return this.report()
  }

  /** Resolves when the cluster has recorded all changed facts. */
  report(): Promise<void> {
    const report = this.#lastReport.then(() => this.#reportNow())
    this.#isOwed = false
    this.#lastReport = report.catch((error) => {
      this.#isOwed = asOvlError(error).kind === "unavailable"
      if (this.#isOwed) this.addressesMayHaveChanged()
    })
    return report
  }

  #allKnow(feature: Feature): boolean {
    return nodesWithout(this.#o.node.catalog.nodes.values(), feature).length === 0
  }

  async #isBehindNat(self: NodeRecord, hasMoved: boolean): Promise<boolean> {
    const { node, nat } = this.#o
    const before = self.nat ?? false
    if (!mayBeBehindNat(self)) return false
    if (!this.#allKnow("tunnel")) return before
    if (nat !== undefined) return nat
    const local = hasMoved ? localAddresses() : null
    if (local === null) return before
    const source = (await node.cluster.sourceAddress()).address
    // A connection over IPv6 shows nothing about the IPv4 address.
    return source !== null && familyOf(unmapped(source)) === 6 ? before : isTranslated(source, local)
  }

  #warnAboutOptions(self: NodeRecord): void {
    if (this.#hasCheckedOptions) return
    this.#hasCheckedOptions = true
    const { nat, publicAddress, log } = this.#o
    if (nat && !mayBeBehindNat(self)) log.warn("--nat has no effect: this node has an IPv6 address")
    if (publicAddress !== undefined && !isIPv4(publicAddress) && !this.#othersKnowPaths())
      log.warn("--public-address has no effect until all nodes have version 0.3.0: it is not an IPv4 address")
    if (this.#allKnow("tunnel")) return
    if (nat) log.warn("--nat has no effect until all nodes have version 0.2.0")
    if (publicAddress !== undefined) log.warn("--public-address has no effect until all nodes have version 0.2.0")
  }

  /** This node's own record may still have the version that ran before. */
  #othersKnowPaths(): boolean {
    const { catalog, id } = this.#o.node
    return nodesWithout(catalog.nodes.values(), "paths").every((older) => older.id === id)
  }

  /** The facts of `--public-address` that differ from the record. */
  async #publicFacts(known: NodeRecord): Promise<NodeFacts> {
    const given = this.#o.publicAddress
    const isUsable = this.#hadPaths || (this.#allKnow("tunnel") && (given === undefined || isIPv4(given)))
    if (!isUsable) return {}
    const { publicAddress, publicName } = await publicFacts(known, given, this.#o.clock)
    if (publicName !== null && publicAddress === null)
      this.#o.log.warn("--public-address does not resolve to an address that other hosts can reach", { name: given })
    return {
      ...(publicAddress !== (known.publicAddress ?? null) && { publicAddress }),
      ...(this.#hadPaths && publicName !== (known.publicName ?? null) && { publicName }),
    }
  }

  async #reportNow(): Promise<void> {
    const { node, identity, dataDir, peerPort } = this.#o
    const known = node.catalog.nodes.get(node.id)
    if (!known) throw new OvlError("no_server", "cannot report this node's address: no server has been reached yet")
    const address = this.#address
    this.#warnAboutOptions({ ...known, address })
    const peerAddress = node.role === "server" ? formatAddress({ host: address, port: peerPort }) : null
    const usedVnis = this.#allKnow("reported_vnis") ? { usedVnis: this.#usedVnis() } : {}
    const facts: NodeFacts = { address, peerAddress, version: VERSION, bootId: bootId(), ...usedVnis }
    const nat = await this.#isBehindNat({ ...known, address }, address !== known.address)
    if (nat !== (known.nat ?? false)) facts.nat = nat
    this.#hadPaths = this.#allKnow("paths")
    if (this.#hadPaths) Object.assign(facts, this.#addressFacts(known))
    Object.assign(facts, this.#egressFacts(), await this.#publicFacts(known))
    const changed = (Object.keys(facts) as (keyof NodeFacts)[]).some((key) => !Bun.deepEquals(known[key], facts[key]))
    if (changed) await node.waitForRevision((await node.cluster.updateNode({ id: node.id, facts })).revision)
    if (identity.address === address) return
    identity.address = address
    saveIdentity(dataDir, identity)
  }
}
