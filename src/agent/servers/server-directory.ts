/**
 * The addresses at which the servers may be: from their records, from other servers, from the arguments of `join`, and
 * the address that worked last. Any address may be outdated, and only a certificate proves which server answers. What a
 * restart needs is kept in `node.json`.
 */
import { messageOf } from "../../base/errors.ts"
import type { Log } from "../../base/log.ts"
import type { ClusterState } from "../../model/cluster-state.ts"
import { candidateAddresses, outsideAddresses } from "../../model/nodes/node-addresses.ts"
import type { NodeRecord } from "../../model/nodes/node.ts"
import { formatAddress, isHostPort, parseAddress, portsOf, withPort } from "../../transport/address.ts"
import { type Component, touches } from "../components.ts"
import { type Identity, saveIdentity } from "../host/identity.ts"

export const SERVERS_MAX = 32
/** At most this many addresses of one server are tried. */
export const CANDIDATES_MAX = 24
/** At most this many addresses given to `join` are remembered. The addresses of the current start are always used. */
const JOIN_ADDRESSES_MAX = 8
/** A client remembers at most this many removed servers. */
const REMOVED_SERVERS_MAX = 256
/** A restore sets the recovery epoch to the Unix time in seconds, so an epoch below this was not set by a restore. */
const RESTORED_EPOCH_MIN = 1_000_000_000
/** Number of addresses that one call of `nextClientAddresses` returns. */
const CLIENT_ADDRESSES_AT_ONCE = 8

interface KnownServer {
  name: string
  /** The addresses from the server's node record, the advertised address first. */
  recorded: string[]
  working: string | null
  /** Addresses that nodes have reported for this server, by the id of the reporting node. */
  told: Map<string, readonly string[]>
}

export interface ServerDirectoryOptions {
  identity: Identity
  dataDir: string
  /** The servers' addresses from the command line, as `HOST:PORT`. */
  given: readonly string[]
  log: Log
}

export class ServerDirectory {
  readonly #servers = new Map<string, KnownServer>()
  /** Addresses and names given to `join`, at this start or an earlier one. */
  readonly joinAddresses: readonly string[]
  #removed: NonNullable<Identity["removedServers"]>
  #nodes: () => Iterable<NodeRecord> = () => []
  #nextClient = 0

  constructor(private readonly options: ServerDirectoryOptions) {
    const { identity, given, log } = options
    this.#removed = identity.removedServers ?? []
    for (const { id, name, addresses, working } of identity.knownServers ?? [])
      this.#servers.set(id, { name, recorded: addresses, working, told: new Map() })
    // Only the first `join` refuses a malformed address; later starts ignore it with a warning.
    for (const address of given)
      if (!isHostPort(address)) log.warn("server address ignored: not HOST or HOST:PORT", { address })
    const all = [...given, ...(identity.joinAddresses ?? [])].filter(isHostPort)
    this.joinAddresses = unique(all, given.length + JOIN_ADDRESSES_MAX)
    this.#save()
  }

  /**
   * Whether any server is known from its node record. False on a node that has just joined, which then accepts every
   * server that it learns of.
   */
  get hasRecords(): boolean {
    return this.#servers.values().some(({ recorded }) => recorded.length > 0)
  }

  ids(): string[] {
    return [...this.#servers.keys()].sort()
  }

  nameOf(nodeId: string): string {
    return this.#servers.get(nodeId)?.name || nodeId.slice(0, 12)
  }

  /**
   * Whether this client has seen the server's removal, and the removal still holds at the server's `recoveryEpoch`. It
   * holds after `ovl raft recover`, which raises the epoch by one. It does not hold after a restore, which sets the
   * epoch to the time and may continue as a server that was removed after the backup.
   */
  isRemoved(nodeId: string, recoveryEpoch: number): boolean {
    const removal = this.#removed.findLast(({ id }) => id === nodeId)
    return removal !== undefined && recoveryEpoch <= Math.max(removal.recoveryEpoch + 1, RESTORED_EPOCH_MIN)
  }

  /**
   * Returns a server's addresses as `HOST:PORT`, the likeliest first. `firstHand` leaves out the addresses that third
   * servers have reported, which could otherwise be passed around for ever.
   */
  candidates(nodeId: string, { firstHand = false } = {}): string[] {
    const server = this.#servers.get(nodeId)
    if (!server) return []
    const { working, recorded, told } = server
    const best = [...(working ? [working] : []), ...recorded.slice(0, 1), ...(told.get(nodeId) ?? [])]
    return unique([...best, ...recorded, ...(firstHand ? [] : [...told.values()].flat())], CANDIDATES_MAX)
  }

  /**
   * Returns every address at which some server may be: the best address of each server in `ids`, in that order, then
   * the others. While no records are known, the advertised addresses are rotated to begin at the index `start`.
   */
  addresses(ids = this.ids(), start = 0): string[] {
    const lists = ids.map((id) => this.candidates(id))
    const ranked = Array.from({ length: CANDIDATES_MAX }, (_, rank) => lists.flatMap((list) => list[rank] ?? []))
    const servers = rotated(this.options.identity.servers, start)
    const [best = [], ...others] = ranked
    return [
      ...new Set([...best, ...(this.hasRecords ? [] : servers), ...this.joinAddresses, ...others.flat(), ...servers]),
    ]
  }

  /**
   * Returns the recorded addresses of a few clients, different clients at each call. After the network was renumbered,
   * a server may have one of these addresses.
   */
  nextClientAddresses(): string[] {
    const hosts = [...this.#nodes()].flatMap(({ role, state, nat, address }) =>
      role === "client" && state === "member" && !nat ? [address] : [],
    )
    const all = portsOf(this.addresses()).flatMap((port) => withPort(hosts, port))
    const start = this.#nextClient < all.length ? this.#nextClient : 0
    this.#nextClient = start + CLIENT_ADDRESSES_AT_ONCE
    return all.slice(start, this.#nextClient)
  }

  /**
   * Replaces the known servers by the records in `servers`, unless that list is empty. `nodes` returns the records of
   * all nodes.
   */
  update(servers: readonly NodeRecord[], nodes: () => Iterable<NodeRecord>): void {
    const records = servers.filter(({ peerAddress }) => peerAddress !== null).slice(0, SERVERS_MAX)
    this.#nodes = nodes
    if (records.length === 0) return
    if (this.options.identity.role === "client") this.#noteRemoved(servers)
    for (const id of this.#servers.keys()) if (!records.some((record) => record.id === id)) this.#servers.delete(id)
    for (const record of records) {
      const server = this.#servers.get(record.id) ?? unknownServer()
      this.#servers.set(record.id, { ...server, name: record.name, recorded: recordedAddresses(record) })
    }
    this.#save()
  }

  /**
   * Records the addresses that the node `teller` reports for a server, in place of its earlier report. Returns whether
   * any address is new.
   */
  tell(nodeId: string, addresses: readonly string[], teller: string): boolean {
    const before = this.candidates(nodeId)
    this.#entry(nodeId)?.told.set(teller, addresses)
    return this.candidates(nodeId).some((address) => !before.includes(address))
  }

  /** Records that the server has answered at this address, which is tried first from now on. */
  reached({ nodeId, name }: { nodeId: string; name: string }, address: string): void {
    const server = this.#entry(nodeId)
    if (!server) return
    server.name = name
    server.working = address
    this.#save()
  }

  /**
   * Makes the advertised addresses the first choice again. Call when this host has moved, because it may now reach them
   * without NAT.
   */
  preferAdvertised(): void {
    for (const server of this.#servers.values()) {
      if (server.working) server.told.set(this.options.identity.nodeId, [server.working])
      server.working = null
    }
  }

  isAdvertised(address: string): boolean {
    return this.options.identity.servers.includes(address)
  }

  /** Sets `servers` of the identity, the only addresses that referrals use. */
  setAdvertised(addresses: readonly string[]): void {
    if (addresses.length > 0) this.#save(addresses.toSorted())
  }

  #noteRemoved(servers: readonly NodeRecord[]): void {
    const { recoveryEpoch } = this.options.identity
    const isGone = ({ id }: { id: string }) => !servers.some((server) => server.id === id)
    const known = this.ids().map((id) => ({ id, recoveryEpoch }))
    this.#removed = [...this.#removed, ...known].filter(isGone).slice(-REMOVED_SERVERS_MAX)
  }

  #entry(nodeId: string): KnownServer | undefined {
    const isAccepted = !this.#servers.has(nodeId) && !this.hasRecords && this.#servers.size < SERVERS_MAX
    if (isAccepted) this.#servers.set(nodeId, unknownServer())
    return this.#servers.get(nodeId)
  }

  #save(servers = this.options.identity.servers): void {
    const { identity, dataDir, log } = this.options
    const knownServers = [...this.#servers].map(([id, { name, recorded, working }]) => ({
      id,
      name,
      addresses: recorded,
      working: working === recorded[0] ? null : working,
    }))
    const joinAddresses = this.joinAddresses.slice(0, JOIN_ADDRESSES_MAX)
    const next = { servers, knownServers, joinAddresses, removedServers: this.#removed }
    const before = [
      identity.servers,
      identity.knownServers ?? [],
      identity.joinAddresses ?? [],
      identity.removedServers ?? [],
    ]
    if (Bun.deepEquals(Object.values(next), before)) return
    Object.assign(identity, next)
    try {
      saveIdentity(dataDir, identity)
    } catch (error) {
      log.warn("cannot save the addresses of the servers", { why: messageOf(error) })
    }
  }
}

/**
 * Returns the component that updates the directory from the cluster state. A server's directory gets the node records
 * from its store instead, which is open earlier.
 */
export function followClusterState(
  directory: ServerDirectory,
  clusterState: Pick<ClusterState, "nodes">,
  self: Identity,
): Component {
  return {
    applyBatch({ snapshot, changes }, source) {
      if (!snapshot && !touches(changes, "node")) return
      // Do not take the servers from the cached cluster state: it is saved with a delay and may be older than
      // `node.json`.
      if (source === "disk" && directory.hasRecords) return directory.update([], () => clusterState.nodes.values())
      const servers = [...clusterState.nodes.values()].filter(
        ({ role, state }) => role === "server" && state === "member",
      )
      if (self.role === "client") directory.update(servers, () => clusterState.nodes.values())
      const isBehindNat = clusterState.nodes.get(self.nodeId)?.nat
      directory.setAdvertised(servers.flatMap((server) => advertisedAddresses(server, isBehindNat)))
    },
  }
}

function advertisedAddresses({ peerAddress, publicAddress }: NodeRecord, withPublic?: boolean | null): string[] {
  if (peerAddress === null) return []
  if (!withPublic || !publicAddress) return [peerAddress]
  return [peerAddress, formatAddress({ ...parseAddress(peerAddress), host: publicAddress })]
}

/** Returns every `ADDR:PORT` in a server's record, the advertised one first. */
export function recordedAddresses(record: NodeRecord): string[] {
  const { host, port } = parseAddress(record.peerAddress ?? "")
  const names = record.publicName ? [record.publicName] : []
  const forwarded = withPort([...names, ...outsideAddresses(record)], record.publicPort ?? port)
  return [
    ...new Set([...withPort([host], port), ...forwarded, ...withPort([...names, ...candidateAddresses(record)], port)]),
  ]
}

function unknownServer(): KnownServer {
  return { name: "", recorded: [], working: null, told: new Map() }
}

function unique(addresses: readonly string[], max: number): string[] {
  return [...new Set(addresses)].slice(0, max)
}

export function rotated<T>(items: readonly T[], by: number): T[] {
  return items.map((_, index) => items[(index + by) % items.length]!)
}
