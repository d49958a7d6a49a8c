/** The options of a node's agent, and the context that all its parts share. */
import type { ClusterStateReplica } from "../agent/cluster-state/replica.ts"
import type { AgentContext } from "../agent/components.ts"
import type { OpenDnsListener } from "../agent/dns/dns-listener.ts"
import type { HostProber } from "../agent/forwarding/host-prober.ts"
import type { ProbeIds } from "../agent/forwarding/probe-tools.ts"
import type { ProbeTarget } from "../agent/forwarding/probe-peers.ts"
import type { Identity } from "../agent/host/identity.ts"
import type { StateFiles } from "../agent/host/state-file.ts"
import type { CauseSearch } from "../agent/observations/cause-search.ts"
import type { NodeRequests } from "../agent/requests/node-requests.ts"
import type { ConnectServer } from "../agent/servers/server-dialer.ts"
import type { IntactRecords } from "../agent/workload/load-records.ts"
import type { Log } from "../base/log.ts"
import type { Cluster } from "../cluster/cluster.ts"
import type { Kernel } from "../kernel/kernel.ts"
import type { LogHistory } from "../model/store/log-position.ts"
import type { Store } from "../store/store.ts"

export interface AgentOptions {
  identity: Identity
  runDir: string
  dataDir: string
  kernel: Kernel
  cluster: Cluster
  /** The workloads' records of the run directory that have been read already. The agent reads all others. */
  intactRecords?: IntactRecords
  /** The store, which only a server has. */
  store?: Store
  /** The history of the store's log, given only on a server whose store is etcd. */
  history?: LogHistory
  /** Opens a connection to a server. It is left out with a fake kernel, which has no tunnel. */
  connectServer?: ConnectServer
  /** Subnet of the egress bridge. If it is null or omitted, the first free subnet is used. */
  egressSubnet?: string | null
  /** The targets of `--egress-probe`. Default: none. */
  outsideTargets?: readonly ProbeTarget[]
  /** The targets of `--route-probe`. Default: none. */
  routeProbes?: readonly ProbeTarget[]
  /** True if the daemon is the installed service, which keeps records below /etc/ovl. */
  isService?: boolean
  /** Returns subnets that other programs, such as Docker, have stored and will route later. Default: none. */
  storedSubnets?: () => string[]
  /** Opens a network's DNS listener; null with a fake kernel, which has no addresses to listen on. */
  listenForNames: OpenDnsListener | null
  /** Whether two nodes whose path is blocked may switch to the tunnel, a relay or a TLS link. Default: true. */
  fallback?: boolean
  /** Called when new endpoints are in the kernel. The attach waits for this callback, which must not reject. */
  afterAttach?: () => void | Promise<void>
  /** Returns whether a user has cut or impaired links between workloads on purpose, as in a lab. */
  hasInjectedFaults?: () => boolean
  log: Log
}

export interface Common extends AgentOptions, AgentContext {
  stateFiles: StateFiles
  replica: ClusterStateReplica
  requests: NodeRequests
  causes: CauseSearch
  probeIds: ProbeIds
  hostProber: HostProber
  fallback: boolean
}
