/** A data plane over a kernel in memory, for tests. */
import { silentLog } from "../../base/log.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import type { ClusterState, Change } from "../../model/cluster-state.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { ServiceTracker } from "../../model/services/tracker.ts"
import { clusterStateOf, NODE_1, nodeRecord, tunnelClusterState, NODE_2 } from "../../overlay/fixture.ts"
import type { BatchSource } from "../components.ts"
import { DataPlane, type DataPlaneOptions } from "./dataplane.ts"

/** A kernel in memory, in which a test can create the namespaces of workloads. */
type KernelInMemory = Kernel & { host: { addNamespace(path: string): unknown } }

/** The options of a data plane that has no daemon around it. A test overrides those that it watches. */
export const WITHOUT_DAEMON = {
  cluster: { reportChecks: async () => ({ revision: 0 }) },
  egressSubnet: null,
  storedSubnets: () => [],
  restartAdvice: () => "restart the daemon",
  ownRoutes: new Set<string>(),
  keepSidePrefixes: (found: readonly string[]) => found,
  repairsOff: false,
  fastPathOffBecause: null,
  onPublished() {},
  onRepair() {},
  onReconciled() {},
  onRenamed() {},
  onAttached() {},
} satisfies Partial<DataPlaneOptions>

/** The first of two nodes. Its data plane has not compared the kernel yet. */
export class FakeNode<K extends KernelInMemory> {
  readonly clock = new ManualClock()
  readonly clusterState: ClusterState
  readonly dataplane: DataPlane
  readonly #serviceTracker: ServiceTracker
  onAttached = (): void => {}

  constructor(
    readonly kernel: K,
    networks: NetworkRecord[],
    endpoints: EndpointRecord[] = [],
    otherRecords: Change[] = [],
  ) {
    const nodes = [NODE_1, NODE_2].map((id, at) =>
      nodeRecord(id, `192.168.1.5${at + 1}`, { tunnel: tunnelClusterState().nodes.get(id)?.tunnel }),
    )
    this.clusterState = clusterStateOf({ nodes, networks, endpoints })
    this.clusterState.applyUnversioned(otherRecords)
    this.#serviceTracker = new ServiceTracker(this.clusterState)
    this.#serviceTracker.applyBatch({ revision: this.clusterState.revision, snapshot: true, changes: otherRecords })
    for (const endpoint of endpoints) this.#addNamespace(endpoint)
    this.dataplane = new DataPlane({
      ...WITHOUT_DAEMON,
      nodeId: NODE_1,
      kernel: this.kernel,
      clusterState: this.clusterState,
      serviceTracker: this.#serviceTracker,
      clock: this.clock,
      log: silentLog,
      onAttached: () => this.onAttached(),
    })
  }

  /** Gives the changes to the cluster state and to the data plane, as one batch. */
  apply(changes: Change[], source: BatchSource = "cluster"): void {
    const batch = { revision: this.clusterState.revision + 1, snapshot: false, changes }
    this.clusterState.apply(batch)
    this.#serviceTracker.applyBatch(batch)
    this.dataplane.applyBatch(batch, source)
  }

  /** Creates the endpoint's namespace, and attaches the endpoint in the steps that the daemon takes. */
  async attach(endpoint: EndpointRecord): Promise<void> {
    this.#addNamespace(endpoint)
    const attaching = this.dataplane.presence.beginAttach([endpoint])
    this.apply([{ type: "endpoint", id: endpoint.id, value: endpoint }])
    await this.dataplane.attacher.attach([endpoint]).finally(attaching.settle)
    await this.dataplane.settled()
  }

  #addNamespace({ netns }: EndpointRecord): void {
    if (netns && this.kernel.identify(netns) === null) this.kernel.host.addNamespace(netns)
  }
}
