/**
 * Obtains the node's identity: from its data directory, by creating a cluster (`serve`), or by joining one (`join`).
 * The identity is written last.
 */
import { existsSync, rmSync } from "node:fs"
import { join } from "node:path"
import { assert } from "../../base/assert.ts"
import type { Clock } from "../../base/clock.ts"
import { asOvlError, OvlError, tryOr } from "../../base/errors.ts"
import { JOIN_SERVERS_MAX, NODE_CERTIFICATE_DAYS } from "../../base/limits.ts"
import type { Log } from "../../base/log.ts"
import { type Random, randomHex } from "../../base/random.ts"
import { checkName, foldName } from "../../model/names.ts"
import type { UnderlayDevice } from "../../model/nodes/underlay-device.ts"
import { EMBEDDED, etcdUrl, requireSameStore } from "../../model/store/store-url.ts"
import { createClusterIfNew } from "../../cluster/bootstrap.ts"
import { IF_STORE_IS_LOST } from "../../cluster/nodes/errors.ts"
import { readRecord } from "../../cluster/records.ts"
import type { JoinAnswer, JoinRequest } from "../../cluster/cluster.ts"
import type { EmbeddedStore } from "../../store/open.ts"
import { formatAddress } from "../../transport/address.ts"
import { withPeerPort } from "../../transport/peer-port.ts"
import { fingerprint } from "../../transport/tls/certificates.ts"
import { parseToken } from "../../transport/tls/join-token.ts"
import type { PresharedToken } from "../../transport/tls/preshared-token.ts"
import { type JoinParams, requestJoin } from "../../transport/tls/request-join.ts"
import type { StoreChoice } from "./etcd-store.ts"
import {
  AS_DEMOTED,
  changeIdentity,
  formerAuthoritiesWith,
  type Identity,
  loadIdentity,
  saveIdentity,
  FIRST_FORMAT,
} from "./identity.ts"
import { localAddresses } from "./host-facts.ts"

export interface BootstrapOptions {
  mode: "serve" | "join"
  dataDir: string
  /** The node's name. Null means the host's name for a new node, and the saved name for an existing node. */
  name: string | null
  defaultName: () => string
  address: string
  /**
   * Returns a new node's address on its route to a server's advertised `ADDR:PORT`, or null to keep `address`. Left out
   * if the user has decided the address.
   */
  vtepToward?: (server: string) => Promise<{ address: string; mtu: number; underlay: UnderlayDevice } | null>
  peerPort: number
  kvPrefix: string
  servers: string[]
  /** Whether a new node joins as a server. */
  server: boolean
  token: string | null
  /** The token that a new cluster begins with. */
  presharedToken?: PresharedToken
  /** Replaces the join with `token`. */
  joinChannel?: JoinChannel
  /** Whether a new node is behind NAT. If left out, the server detects it. */
  nat?: boolean
  store?: StoreChoice
  version: string
  underlayMtu: number
  bootId: string
  clock: Clock
  random: Random
  log: Log
}

/** The key of a joining node, and the way by which its request reaches a verified server. */
interface JoinChannel {
  key: { keyPem: string; csrPem: string }
  send(request: JoinParams): Promise<unknown>
}

export interface BootstrapResult {
  identity: Identity
  /** The opened store of a server, unless it is in etcd. */
  embedded: EmbeddedStore | null
  /** True if this start has made the node the first server of its cluster. */
  hasFounded?: boolean
  /** True if a recovery has stopped this server, and the token is of a newer authority of the recovered cluster. */
  hasTokenOfRecovered?: boolean
  /** Set if the token is of a newer authority of this cluster, which no longer has this node. */
  removal?: OvlError
}

/**
 * Returns the node's identity, and a server's opened embedded store. Errors: identity_corrupt, name_differs,
 * store_differs, token_missing, and the errors of the store and of joining.
 */
export async function bootstrap(options: BootstrapOptions): Promise<BootstrapResult> {
  const known = loadIdentity(options.dataDir)
  if (known) return resume(options, known)
  if (options.mode === "join") return joinCluster(options)
  const name = checkName(options.name ?? options.defaultName(), "node")
  const url = etcdUrl(options.store?.url)
  const created = await (url === null ? createEmbedded(options, name) : createInEtcd(options, name, url))
  return { ...created, hasFounded: true }
}

async function resume(options: BootstrapOptions, identity: Identity): Promise<BootstrapResult> {
  if (options.name !== null && foldName(options.name) !== foldName(identity.name))
    throw new OvlError(
      "name_differs",
      `cannot start as ${options.name}: the data directory belongs to ${identity.name}`,
      {
        hint: `omit --name, or use another --data-dir for a new node`,
      },
    )
  let removal: OvlError | undefined
  try {
    if (options.mode === "join" && isOfUnknownAuthority(options.token, identity)) await joinAgain(options, identity)
  } catch (error) {
    removal = asOvlError(error)
    if (removal.code !== "not_member") throw error
  }
  const hasTokenOfRecovered = removal !== undefined && identity.supersededBy !== undefined
  options.log.info("resuming", { node: identity.name, cluster: identity.clusterId })
  if (identity.role === "client") return { identity, embedded: null, removal }
  const url = options.store?.url ?? identity.store ?? EMBEDDED
  requireSameStore(identity.store ?? EMBEDDED, url)
  if (url !== EMBEDDED)
    return {
      identity: url === identity.store ? identity : saveWithStore(options, identity, url),
      embedded: null,
      removal,
    }
  if (!existsSync(join(options.dataDir, "store"))) throw storeMissing(options.dataDir)
  return { identity, embedded: await openStore(options, identity, true), hasTokenOfRecovered, removal }
}

async function createEmbedded(options: BootstrapOptions, name: string): Promise<BootstrapResult> {
  const fresh = !existsSync(join(options.dataDir, "store"))
  const embedded = await openStore(options, { nodeId: randomHex(options.random, 64) }, false)
  try {
    const identity = await createCluster(options, name, embedded)
    saveIdentity(options.dataDir, identity)
    return { identity, embedded }
  } catch (error) {
    await embedded.store.close()
    // Delete a store that this start created and that has no node yet.
    if (fresh) rmSync(join(options.dataDir, "store"), { recursive: true, force: true })
    throw error
  }
}

async function createInEtcd(options: BootstrapOptions, name: string, url: string): Promise<BootstrapResult> {
  const { claimStore } = await import("./etcd-store.ts")
  const ids = { clusterId: randomHex(options.random, 32), self: randomHex(options.random, 64) }
  const opened = await claimStore(url, options, ids, "keep")
  const identity = await createCluster(options, name, opened).finally(() => opened.store.close())
  return { identity: saveWithStore(options, identity, url), embedded: null }
}

function saveWithStore({ dataDir }: BootstrapOptions, identity: Identity, url: string): Identity {
  const saved = { ...identity, store: url }
  saveIdentity(dataDir, saved)
  return saved
}

/**
 * Creates a cluster with its own certificate authority. If the store has a cluster already, from a backup or because an
 * earlier start ended before saving the identity, that cluster continues: the store has the node's record, and the
 * authority signs a new key.
 */
async function createCluster(
  options: BootstrapOptions,
  name: string,
  { store, replication, clusterId: id }: Pick<EmbeddedStore, "store" | "replication"> & { clusterId?: string },
): Promise<Identity> {
  const peerAddress = formatAddress({ host: options.address, port: options.peerPort })
  const { cluster, authority } = await createClusterIfNew(store, {
    clock: options.clock,
    random: options.random,
    kvPrefix: options.kvPrefix,
    id,
    presharedToken: options.presharedToken,
    self: {
      id: replication.status().self,
      name,
      address: options.address,
      peerAddress,
      version: options.version,
      underlayMtu: options.underlayMtu,
      bootId: options.bootId,
    },
  })
  const self = readRecord(store, "nodes", replication.status().self)
  assert(self, "a cluster has its first server from its first commit on")
  const { createKeyAndRequest, signRequest } = await import("../../transport/tls/certificates.ts")
  const request = await createKeyAndRequest({ nodeId: self.id, name: self.name })
  const subject = { nodeId: self.id, name: self.name, role: self.role, days: NODE_CERTIFICATE_DAYS }
  const certPem = await signRequest(authority, request.csrPem, subject)
  const { id: clusterId, recoveryEpoch, kvPrefix } = cluster
  const admission = { node: self, clusterId, recoveryEpoch, kvPrefix, certPem, caPem: authority.certPem }
  return identityOf(admission, request.keyPem, options.address, [peerAddress])
}

async function joinCluster(options: BootstrapOptions): Promise<BootstrapResult> {
  const url = options.server ? etcdUrl(options.store?.url) : null
  const identity = await requestIdentity(options, url)
  if (url !== null) return { identity: saveWithStore(options, identity, url), embedded: null }
  // Open the store first: a server with an identity but without a store would have lost its votes.
  const embedded = options.server ? await openStore(options, identity, true) : null
  try {
    saveIdentity(options.dataDir, identity)
    return { identity, embedded }
  } catch (error) {
    await embedded?.store.close()
    throw error
  }
}

/**
 * Sends the token and a certificate request to a server, and returns the new identity. `url` is the etcd URL of a new
 * server's store. `former` is the identity of a node that joins again. `givesUpStore` says that a server will not use
 * the store in its data directory.
 */
export async function requestIdentity(
  options: BootstrapOptions & { givesUpStore?: boolean },
  url: string | null,
  former?: Identity,
): Promise<Identity> {
  const name = options.name ?? options.defaultName()
  const { key, send } = options.joinChannel ?? (await channelByToken(options, name, former))
  const request: Omit<JoinRequest, "token"> = {
    csrPem: key.csrPem,
    name,
    address: options.address,
    role: options.server ? "server" : "client",
    nat: options.nat,
    localAddresses: localAddresses(),
    peerPort: options.server ? options.peerPort : undefined,
    version: options.version,
    underlayMtu: options.underlayMtu,
    bootId: options.bootId,
    nodeId: former?.nodeId,
    hasNoStore: options.server && (options.givesUpStore || (!former && !existsSync(join(options.dataDir, "store")))),
    ...(url !== null && { etcd: await (await import("./etcd-store.ts")).findCluster(url, options.store) }),
  }
  // The address is chosen once, because the cluster recognises a repeated request only with the same address.
  let routing: ReturnType<NonNullable<BootstrapOptions["vtepToward"]>> | undefined
  const answer = (await send(async (advertised) => {
    routing ??= (advertised !== undefined && options.vtepToward?.(advertised)) || Promise.resolve(null)
    const vtep = await routing
    return vtep ? { ...request, address: vtep.address, underlayMtu: vtep.mtu } : request
  })) as JoinAnswer
  const routed = await routing
  if (routed) options.log.info("advertising the address of the route to the server", { address: routed.address })
  const servers = [...new Set([...answer.servers, ...options.servers.map(withPeerPort)])]
  const admitted = identityOf(answer, key.keyPem, routed?.address ?? options.address, servers)
  const identity = { ...admitted, leftoverToken: answer.node.joinToken }
  return routed ? { ...identity, underlay: routed.underlay } : identity
}

async function channelByToken(options: BootstrapOptions, name: string, former?: Identity): Promise<JoinChannel> {
  const { token, clock } = options
  if (token === null)
    throw new OvlError("token_missing", "cannot join: a token is required", {
      kind: "usage",
      hint: "`ovl token create` on any node of the cluster prints one; pass it with --token, --token-file or OVL_TOKEN",
    })
  const { createKeyAndRequest } = await import("../../transport/tls/certificates.ts")
  const key = await createKeyAndRequest({ nodeId: randomHex(options.random, 64), name })
  const servers = options.servers.map(withPeerPort)
  return { key, send: (request) => requestJoin({ servers, token, request, clusterId: former?.clusterId, clock }) }
}

function identityOf(answer: Omit<JoinAnswer, "servers">, keyPem: string, address: string, servers: string[]): Identity {
  return {
    format: FIRST_FORMAT,
    nodeId: answer.node.id,
    name: answer.node.name,
    role: answer.node.role,
    ...(answer.node.role === "server" && answer.node.demotions && { demotions: answer.node.demotions }),
    clusterId: answer.clusterId,
    recoveryEpoch: answer.recoveryEpoch,
    kvPrefix: answer.kvPrefix,
    address,
    servers,
    certPem: answer.certPem,
    keyPem,
    caPem: answer.caPem,
  }
}

/**
 * Whether the token names an authority that is neither this node's current one nor a former one. A token of a former
 * authority may be left over in a configuration, and that authority's key is no longer trusted.
 */
function isOfUnknownAuthority(token: string | null, { caPem, formerAuthorities = [] }: Identity): boolean {
  const authority = tryOr(null, () => parseToken(token ?? "").authority)
  return authority !== null && authority !== fingerprint(caPem) && !formerAuthorities.includes(authority)
}

/**
 * Joins again with a token of an unknown authority, to get a new certificate. The token is either from this cluster
 * after a rotation that left this node out, or from another cluster, in which case it is ignored.
 */
async function joinAgain(options: BootstrapOptions, identity: Identity): Promise<void> {
  const { dataDir, log } = options
  // Also try the known servers, because the rotation may have left out the given server too.
  const servers = [...new Set([...options.servers.map(withPeerPort), ...identity.servers])].slice(0, JOIN_SERVERS_MAX)
  const rejoinOptions = { ...options, name: identity.name, server: identity.role === "server", servers }
  try {
    const { certPem, keyPem, caPem, role } = await requestIdentity(rejoinOptions, null, identity)
    const replaced = [identity.rotation?.oldCaPem, identity.caPem].flatMap((each) => each ?? [])
    const formerAuthorities = formerAuthoritiesWith(identity, replaced)
    const demotion = identity.role === "server" && role === "client" ? AS_DEMOTED : {}
    changeIdentity(dataDir, identity, { ...demotion, certPem, keyPem, caPem, rotation: undefined, formerAuthorities })
    log.info("joined again, with a certificate of the new authority", { node: identity.name })
  } catch (thrown) {
    const error = asOvlError(thrown)
    if (error.kind !== "unavailable" && !NO_SERVER_OF_TOKEN.has(error.code)) throw thrown
    const fields = { node: identity.name, why: error.message }
    if (!hasMetOtherCluster(error))
      return log.warn("the token is ignored: no server has answered, and this node stays in its cluster", {
        code: error.code,
        ...fields,
        hint: "after `ovl authority rotate`, repeat this at a server that runs",
      })
    log.warn("the token of another cluster is ignored: this node stays in its own", {
      code: "other_cluster",
      ...fields,
      hint: "to join that cluster, first run `ovl leave`, or `ovl down --all`; both stop the workloads here and delete this node's data; after `ovl authority rotate`, repeat this at a server that runs",
    })
  }
}

const OTHER_CLUSTER = new Set(["wrong_cluster", "token_wrong_cluster"])
const NO_SERVER_OF_TOKEN = new Set([
  ...OTHER_CLUSTER,
  "join_failed",
  "peer_not_server",
  "address_malformed",
  "servers_invalid",
])

/** Whether a server answered that belongs to another cluster than the token, or than this node. */
function hasMetOtherCluster(error: OvlError): boolean {
  const failures: OvlError[] = error.code === "join_failed" && Array.isArray(error.cause) ? error.cause : [error]
  return failures.some(({ code }) => OTHER_CLUSTER.has(code))
}

/** Opens the embedded store. `joined` says that it is or will be one of several, and gets its data from the leader. */
async function openStore(
  options: BootstrapOptions,
  { nodeId: self, demotions }: Pick<Identity, "nodeId" | "demotions">,
  joined: boolean,
): Promise<EmbeddedStore> {
  const { dataDir: dir, clock, random, log } = options
  const { openEmbeddedStore } = await import("../../store/open.ts")
  return openEmbeddedStore({ dir, self, demotions, joined, clock, random, log })
}

/**
 * Returns the error for a server whose store is missing. Such a server has forgotten its votes and could vote twice, so
 * it must not return under the same id.
 */
function storeMissing(dataDir: string): OvlError {
  return new OvlError("store_missing", `cannot start: ${dataDir} belongs to a server, but its store is missing`, {
    hint: `mount its disk. ${IF_STORE_IS_LOST}. On the only server, restore a backup instead`,
  })
}
