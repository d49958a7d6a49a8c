/**
 * The server's side of a join: checks the token, the name and the address, signs the node's certificate, and in one
 * commit adds the node to the cluster and counts the use of the token. A limited token makes a limited node.
 */
import { OvlError } from "../../base/errors.ts"
import { NODE_CERTIFICATE_DAYS } from "../../base/limits.ts"
import { randomHex } from "../../base/random.ts"
import { isTranslated } from "../../model/tunnel/usage.ts"
import { checkName } from "../../model/names.ts"
import { type NodeRecord, raftIdOf, type TokenRecord } from "../../model/nodes/node.ts"
import { EMBEDDED, parseStoreUrl, storeDiffers } from "../../model/store/store-url.ts"
import type { Compare, Operation, Store } from "../../store/store.ts"
import { formatAddress } from "../../transport/address.ts"
import { signRequest } from "../../transport/tls/certificates.ts"
import { recordByIndex, remove, unchangedKey, unchangedRecord, writeRecord } from "../records.ts"
import { externalId } from "../../model/registry/keys.ts"
import { removeAllEntries } from "../registry/stored-entries.ts"
import { clusterRecord, type ClusterContext, timestamp } from "../context.ts"
import { type Decision, NODES_LOCK } from "../transactions.ts"
import * as keys from "../../model/store/keys.ts"
import type { JoinAnswer, JoinRequest } from "../cluster.ts"
import { type Claim, claimOfNewNode, mayBeBehindNat } from "./address-claims.ts"
import { checkLimits } from "./node-access.ts"
import { checkNodeAddress, clusterFields } from "./nodes.ts"
import { readmitted } from "./readmission.ts"
import { withdrawEndpoints } from "./removal.ts"
import { clusterAuthority, joinToken } from "./tokens.ts"
import { nodeRecords, serverRecords } from "./node-records.ts"
import { recordKey } from "../../model/resources.ts"
import { versionRefusal } from "../../model/versions.ts"

/** How many random ids are tried for a new node. A conflict has never been seen. */
const NODE_ID_ATTEMPTS_MAX = 8

/**
 * Adds a node to the cluster, and returns its record and its signed certificate. Errors: token_malformed,
 * token_unknown, token_expired, token_role (all forbidden), name_invalid, name_taken, address_invalid, address_taken,
 * store_differs, request_invalid (usage) for a server without its peer port.
 */
export async function join(context: ClusterContext, request: JoinRequest): Promise<JoinAnswer> {
  const known = joinedBefore(context.store, request)
  if (known) return answer(context, known, await sign(context, request, known))
  const { id: tokenId, tenants } = checkToken(context, request).token
  if (request.role === "server" && !request.nodeId) checkSameStore(context, request)
  checkName(request.name, "node")
  checkNodeAddress(request.address)
  const node = { ...newNode(context, request), joinToken: tokenId, ...(tenants && { tenants }) }
  const returning = readmitted(context.store, request, node)
  if (returning) return readmit(context, request, returning)
  checkFree(context, request, node)
  const certPem = await sign(context, request, node)
  const former = formerNodeNamed(context.store, node.name)
  if (former) await withdrawEndpoints(context, former.id).then(() => removeAllEntries(context, former))
  await context.transactions.run([NODES_LOCK], () => decideJoin(context, request, node))
  context.log.info("node joined", { node: node.name, address: node.address })
  return answer(context, nodeRecords(context.store).get(node.id) ?? node, certPem)
}

async function readmit(context: ClusterContext, request: JoinRequest, returning: NodeRecord) {
  const { store, transactions, log } = context
  const { id, name } = returning
  const { result: node } = await transactions.run([NODES_LOCK], () => {
    const { token, unchanged } = checkToken(context, request)
    const result = readmitted(store, request, { ...returning, tenants: token.tenants })
    if (result?.id !== id) throw nameTaken(name)
    const compare = [unchanged, unchangedRecord(store, "nodes", id)]
    const record = writeRecord("nodes", { ...result, joinToken: token.id }, nodeRecords(store).get(id))
    return { compare, operations: [...record, ...countUse(context, token)], result }
  })
  log.info("node joined again", { node: name })
  return answer(context, node, await sign(context, request, node))
}

/**
 * Returns the node that the same request has already created, for a retry after a lost answer. The token may be used up
 * by now. Answering again is safe: the certificate is for the key in the request, which only that node has.
 */
function joinedBefore(store: Store, request: JoinRequest): NodeRecord | null {
  const owner = recordByIndex(store, "nodes", keys.nodeNameKey(request.name))
  const same = owner?.state === "member" && owner.role === request.role && owner.address === request.address
  return same && owner.joinHash === joinHash(request) ? owner : null
}

function joinHash({ csrPem }: JoinRequest): string {
  return Bun.SHA256.hash(csrPem, "hex")
}

function sign({ store }: ClusterContext, request: JoinRequest, node: NodeRecord): Promise<string> {
  // A node that missed a change of its role asks with the former one, and is a client until that change is complete.
  const role = node.role === "client" ? node.role : request.role
  const subject = { nodeId: node.id, name: node.name, role, days: NODE_CERTIFICATE_DAYS }
  return signRequest(clusterAuthority(store), request.csrPem, subject)
}

function answer(context: ClusterContext, node: NodeRecord, certPem: string): JoinAnswer {
  const { certPem: caPem } = clusterAuthority(context.store)
  const { id: clusterId, kvPrefix, recoveryEpoch } = clusterRecord(context.store)
  // The answer omits a joining server's own address, through which it must not try to reach the other servers.
  const servers = serverAddresses(context.store).filter((address) => address !== node.peerAddress)
  return { node, clusterId, recoveryEpoch, kvPrefix, certPem, caPem, servers, store: context.etcd?.url }
}

function newNode(context: ClusterContext, request: JoinRequest): NodeRecord {
  return {
    id: newId(context),
    name: request.name,
    address: request.address,
    peerAddress: peerAddressOf(request),
    role: request.role,
    voter: request.role === "server" && context.etcd !== undefined,
    state: "member",
    version: request.version,
    underlayMtu: request.underlayMtu,
    egressSubnet: null,
    bootId: request.bootId,
    joined: timestamp(context.clock),
    joinHash: joinHash(request),
    ...clusterFields(context.store),
    ...(isBehindNat(request) && { nat: true }),
  }
}

/** Whether a joining node is recorded as behind NAT: by its option, or because its source address is translated. */
function isBehindNat(request: JoinRequest): boolean {
  if (request.nat != null) return request.nat
  if (!request.localAddresses || !isTranslated(request.source ?? null, request.localAddresses)) return false
  return mayBeBehindNat(request)
}

/** An id whose Raft id (see `raftIdOf`) belongs to no present server and to no node with a record. */
function newId({ random, store, replication }: ClusterContext): string {
  const members = replication.status().members.map(({ nodeId }) => nodeId)
  const nodes = [...nodeRecords(store).values()].map(({ id }) => id)
  const taken = new Set([0, ...[...members, ...nodes].map((id) => raftIdOf(id))])
  for (let tries = 0; tries < NODE_ID_ATTEMPTS_MAX; tries++) {
    const id = randomHex(random, 64)
    if (!taken.has(raftIdOf(id))) return id
  }
  throw new OvlError("ids_exhausted", "cannot join: no free node id found", {
    hint: "try again; if it persists, the host's random number generator is broken",
  })
}

/** Returns the `ADDR:PORT` at which the other nodes reach a new server, or null for a client. */
function peerAddressOf({ role, address, peerPort }: JoinRequest): string | null {
  if (role === "client") return null
  if (peerPort) return formatAddress({ host: address, port: peerPort })
  throw new OvlError("request_invalid", "cannot join as a server: the request has no peer port", {
    kind: "usage",
    hint: "check that both nodes run the same version: ovl version",
  })
}

function checkToken(context: ClusterContext, request: JoinRequest) {
  const valid = joinToken(context, request)
  if (valid.token.preshared || valid.token.role === request.role) return valid
  throw new OvlError("token_role", `token ${valid.token.id}: is for a ${valid.token.role}, not for a ${request.role}`, {
    hint: `create one: ovl token create --role ${request.role}`,
  })
}

/**
 * Checks that a joining server uses the cluster's store. The addresses of etcd are not compared, because each server
 * may reach etcd at different addresses. Errors: `store_differs` (conflict).
 */
export function checkSameStore({ store, etcd }: ClusterContext, { etcd: found }: Pick<JoinRequest, "etcd">): void {
  const isSame = etcd
    ? found?.clusterId === clusterRecord(store).id && found.prefix === parseStoreUrl(etcd.url)?.prefix
    : !found
  if (isSame) return
  throw storeDiffers(
    `cannot join as a server: the cluster's store is ${etcd?.url ?? EMBEDDED}, and this node has another one`,
    etcd ? `join with --store ${etcd.url}, or join as a client` : "leave out --store",
  )
}

/**
 * Checks that the node's name and address are free, and returns its address claim. Errors: name_taken, address_taken,
 * nat_unsupported, nodes_too_old.
 */
function checkFree({ store, clock }: ClusterContext, { source = null }: JoinRequest, node: NodeRecord): Claim {
  // The server that the node has greeted may not have seen yet that the cluster's version was raised.
  const tooOld = versionRefusal(`node ${node.name}`, node.version, clusterRecord(store).clusterVersion)
  if (tooOld) throw tooOld
  const tenantLimits = checkLimits(store, node)
  if (store.get(keys.nodeNameKey(node.name)) && !formerNodeNamed(store, node.name)) throw nameTaken(node.name)
  if (store.get(externalKey(node))) {
    throw new OvlError("name_taken", `node ${node.name}: an external node of Consul's catalog has the name`, {
      hint: "choose another with --name, or remove that node with PUT /v1/catalog/deregister",
    })
  }
  const claim = claimOfNewNode(store, node, source, clock.now())
  return { ...claim, compare: [...claim.compare, ...tenantLimits] }
}

function nameTaken(name: string): OvlError {
  return new OvlError("name_taken", `node ${name}: the name is taken`, {
    hint: `if this host was that node, mount or restore its data directory; otherwise choose another with --name; if that node no longer exists, first remove it with its endpoints: \`ovl node rm ${name}\``,
  })
}

const externalKey = ({ name }: NodeRecord): string => recordKey("externals", externalId(name))

/** The record of a node that has left, which is kept until another node takes its name. */
function formerNodeNamed(store: Store, name: string): NodeRecord | null {
  const owner = recordByIndex(store, "nodes", keys.nodeNameKey(name))
  return owner?.state === "left" ? owner : null
}

function decideJoin(context: ClusterContext, request: JoinRequest, node: NodeRecord): Decision<null> {
  const { store } = context
  const { token, unchanged } = checkToken(context, request)
  const claim = checkFree(context, request, node)
  const former = formerNodeNamed(store, node.name)
  const compare: Compare[] = [
    unchanged,
    unchangedKey(store, keys.nodeNameKey(node.name)),
    { key: externalKey(node), exists: false },
    ...claim.compare,
  ]
  const operations = [...claim.operations, ...writeRecord("nodes", claim.node)]
  if (former) operations.push(remove(recordKey("nodes", former.id)))
  return { compare, operations: [...operations, ...countUse(context, token)], result: null }
}

/**
 * Returns the operations that count one use of a token. The record of a used-up token is kept, so that a further use is
 * refused with the reason.
 */
function countUse({ clock }: ClusterContext, token: TokenRecord): Operation[] {
  const usesLeft = token.usesLeft === null ? null : token.usesLeft - 1
  return writeRecord("tokens", { ...token, usesLeft, lastUsed: timestamp(clock) })
}

/**
 * Returns `ADDR:PORT` of every server in the cluster. Voters come first, because a new learner's store may be empty.
 */
export function serverAddresses(store: Store): string[] {
  const servers = serverRecords(store)
  servers.sort((a, b) => Number(b.voter) - Number(a.voter))
  return servers.map((node) => node.peerAddress).filter((address) => address !== null)
}
