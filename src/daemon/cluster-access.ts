/** A node's access to the cluster: a server uses its own copy of the store, a client a connection to a server. */
import type { AgentNodeParts } from "../agent/agent-node.ts"
import { withPeerPort } from "../agent/host/bootstrap.ts"
import { type Identity, saveIdentity } from "../agent/host/identity.ts"
import type { NodeAnnouncement } from "../agent/servers/node-announcement.ts"
import { ServerConnector } from "../agent/servers/server-connector.ts"
import { listenForMovedServers } from "../agent/servers/server-moved-listener.ts"
import type { Log } from "../base/log.ts"
import type { Cluster } from "../cluster/cluster.ts"
import { remoteCluster } from "../cluster/rpc/remote-cluster.ts"
import { systemClock } from "../linux/system-clock.ts"
import type { HostPort } from "../transport/address.ts"
import { fingerprint } from "../transport/tls/certificates.ts"
import { clusterIdentity, credentialsOf } from "./credentials.ts"
import type { Server } from "./server/server.ts"
import type { UndoStack } from "./undo-stack.ts"

/** On a server `link` is null, on a client `store` and `server` are. */
export type ClusterAccess = { cluster: Cluster } & Pick<AgentNodeParts, "store" | "server" | "link">

export function serverAccess({ cluster, store, localServer }: Server): ClusterAccess {
  return { cluster, store, server: localServer, link: null }
}

export interface ClientAccessOptions {
  identity: Identity
  dataDir: string
  /** Servers from the command line, tried in addition to the known ones. */
  servers: string[]
  /** Where servers that have moved to another address report it. */
  bind: HostPort
  announcement: NodeAnnouncement
  log: Log
}

export function openClientAccess(options: ClientAccessOptions, undo: UndoStack): ClusterAccess {
  const { identity, bind, announcement, log } = options
  const link = openServerConnector(options)
  undo.add(() => link.close())
  const listener = listenForMovedServers({
    bind,
    authority: fingerprint(identity.caPem),
    servers: () => identity.servers,
    onCandidates: (addresses) => link.tryAddresses(addresses),
    clock: systemClock,
    log,
  })
  undo.add(() => listener.close())
  const cluster = remoteCluster({
    connection: async () => {
      const connection = await link.connection()
      await announcement.announceOver(connection)
      return connection
    },
    switchServer: (connection) => link.switchServer(connection),
    clock: systemClock,
  })
  return { cluster, store: null, server: null, link }
}

function openServerConnector({ identity, dataDir, servers, log }: ClientAccessOptions): ServerConnector {
  return new ServerConnector({
    servers: () => [...new Set([...identity.servers, ...servers.map(withPeerPort)])],
    credentials: credentialsOf(identity),
    expect: () => clusterIdentity(identity),
    onEpoch: (epoch) => {
      identity.recoveryEpoch = epoch
      saveIdentity(dataDir, identity)
    },
    // Distributes the clients over the servers.
    start: Number.parseInt(identity.nodeId.slice(0, 6), 16),
    clock: systemClock,
    log,
  })
}
