/**
 * Checks at the start of a server whether its data directory is a copy: two servers with one identity would vote twice. The
 * original is asked at the address that it had, which also works for a cluster's only server; other servers are asked too.
 */
import type { Clock } from "../../base/clock.ts"
import { asOvlError } from "../../base/errors.ts"
import { runningElsewhere } from "../../cluster/nodes/instances.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import { parseAddress } from "../../transport/address.ts"
import { connectTls } from "../../transport/tls/connect-tls.ts"
import type { Identity } from "../host/identity.ts"
import { deviceWithAddress } from "../underlay/choose-vtep.ts"
import type { NodeAnnouncement } from "./node-announcement.ts"

/** Time for a connection to one server. */
const CONNECT_TIMEOUT_MS = 2_000

export interface OnlyInstanceOptions {
  identity: Identity
  /** This host's address. */
  address: string
  announcement: NodeAnnouncement
  kernel: Pick<Kernel, "hostFacts">
  clock: Clock
  connect?: typeof connectTls
}

/**
 * Call before the server takes part in Raft. A server that starts at the address that it had is not a copy, and does
 * not wait. Errors: node_running_elsewhere (conflict).
 */
export async function requireOnlyInstance(options: OnlyInstanceOptions): Promise<void> {
  const { identity, address, kernel } = options
  if (identity.address === address) return
  const facts = kernel.hostFacts()
  const others = identity.servers.filter((server) => deviceWithAddress(facts, parseAddress(server).host) === null)
  await Promise.all(others.map((server) => askServer(server, options)))
}

async function askServer(server: string, options: OnlyInstanceOptions): Promise<void> {
  const { identity, address, announcement, clock, connect = connectTls } = options
  const { certPem: cert, keyPem: key, caPem: ca, clusterId, recoveryEpoch } = identity
  const connection = await connect({
    address: server,
    credentials: { cert, key, ca },
    expect: { clusterId, recoveryEpoch },
    timeoutMs: CONNECT_TIMEOUT_MS,
    clock,
  }).catch(() => null)
  if (connection === null) return
  try {
    if (connection.remote.identity.nodeId === identity.nodeId)
      throw runningElsewhere(identity.name, { address: parseAddress(server).host }, { address })
    await announcement.announceOver(connection)
  } catch (error) {
    if (asOvlError(error).code === "node_running_elsewhere") throw error
  } finally {
    connection.close()
  }
}
