/**
 * Reports address, version, boot id and used VNIs of this node to the cluster. Reports are sent one after another, each
 * with the facts at the time of sending, so that a delayed report cannot restore an old address.
 */
import { localAddresses } from "../agent/host/host-facts.ts"
import { type Identity, saveIdentity } from "../agent/host/identity.ts"
import type { LocalMember } from "../agent/services.ts"
import { type Clock, Timer } from "../base/clock.ts"
import { OvlError } from "../base/errors.ts"
import type { Log } from "../base/log.ts"
import { VERSION } from "../base/version.ts"
import type { NodeFacts } from "../cluster/cluster.ts"
import { USED_VNIS_MAX } from "../cluster/rpc/schemas.ts"
import { bootId } from "../linux/process.ts"
import { nodesWithout } from "../model/features.ts"
import { formatAddress } from "../transport/address.ts"
import { mayBeBehindNat } from "../cluster/nodes/nodes.ts"
import type { NodeRecord } from "../model/node.ts"
import { isTranslated } from "../model/tunnel/usage.ts"

/**
 * Used VNIs change without notice. To find them, all namespaces of the host are read, which may take a thousandth of
 * the time at most.
 */
const REPORT_INTERVAL_MS = 60_000
const REPORT_DUTY_FACTOR = 1_000

export interface NodeFactsReporterOptions {
  node: Pick<LocalMember, "id" | "role" | "catalog" | "cluster" | "waitForRevision">
  identity: Identity
  dataDir: string
  /** The port on which a server listens for other nodes. */
  peerPort: number
  /** This node's current address. */
  address: string
  /** As given by the user; left out: detected when the address changes. */
  nat?: boolean
  publicAddress?: string
  /** VNIs that devices of other programs have on this host. */
  foreignVnis: () => number[]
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
  readonly #timer: Timer

  constructor(options: NodeFactsReporterOptions) {
    this.#o = options
    this.#timer = new Timer(options.clock, () => {
      this.report().catch(() => {})
      this.start()
    })
    this.#address = options.address
  }

  /** Reports periodically. */
  start(): void {
    this.#timer.set(Math.max(REPORT_INTERVAL_MS, REPORT_DUTY_FACTOR * this.#searchMs))
  }

  close(): void {
    this.#timer.close()
  }

  #usedVnis(): number[] {
    const start = performance.now()
    const vnis = this.#o.foreignVnis().slice(0, USED_VNIS_MAX)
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
    this.#lastReport = report.catch(() => {})
    return report
  }

  get #allKnowTunnel(): boolean {
    return nodesWithout(this.#o.node.catalog.nodes.values(), "tunnel").length === 0
  }

  async #isBehindNat(self: NodeRecord, hasMoved: boolean): Promise<boolean> {
    const { node, nat } = this.#o
    const before = self.nat ?? false
    if (!mayBeBehindNat(self) || !this.#allKnowTunnel) return before
    if (nat !== undefined) return nat
    const local = hasMoved ? localAddresses() : null
    return local === null ? before : isTranslated((await node.cluster.sourceAddress()).address, local)
  }

  #warnAboutOptions(self: NodeRecord): void {
    if (this.#hasCheckedOptions) return
    this.#hasCheckedOptions = true
    const { nat, publicAddress, log } = this.#o
    if (nat && !mayBeBehindNat(self)) log.warn("--nat has no effect: this node has an IPv6 address")
    if (this.#allKnowTunnel) return
    if (nat) log.warn("--nat has no effect until all nodes have version 0.2.0")
    if (publicAddress !== undefined) log.warn("--public-address has no effect until all nodes have version 0.2.0")
  }

  async #reportNow(): Promise<void> {
    const { node, identity, dataDir, peerPort } = this.#o
    const known = node.catalog.nodes.get(node.id)
    if (!known)
      throw new OvlError("no_server", "cannot report this node's address: no server has been reached yet", {
        kind: "unavailable",
      })
    const address = this.#address
    this.#warnAboutOptions({ ...known, address })
    const peerAddress = node.role === "server" ? formatAddress({ host: address, port: peerPort }) : null
    const isReported = nodesWithout(node.catalog.nodes.values(), "reported_vnis").length === 0
    const usedVnis = isReported ? { usedVnis: this.#usedVnis() } : {}
    const facts: NodeFacts = { address, peerAddress, version: VERSION, bootId: bootId(), ...usedVnis }
    const nat = await this.#isBehindNat({ ...known, address }, address !== known.address)
    if (nat !== (known.nat ?? false)) facts.nat = nat
    const { publicAddress = null } = this.#o
    if (this.#allKnowTunnel && publicAddress !== (known.publicAddress ?? null)) facts.publicAddress = publicAddress
    const changed = (Object.keys(facts) as (keyof NodeFacts)[]).some((key) => !Bun.deepEquals(known[key], facts[key]))
    if (changed) await node.waitForRevision((await node.cluster.updateNode({ id: node.id, facts })).revision)
    if (identity.address === address) return
    identity.address = address
    saveIdentity(dataDir, identity)
  }
}
