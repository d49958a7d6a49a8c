/** Records the flows within one network, which a table in the network's namespace counts. */
import { isUnidentified } from "../../model/endpoints/endpoint-kind.ts"
import { bareAddressesOf, type EndpointRecord } from "../../model/endpoints/endpoint.ts"
import type { FlowRow, KernelFlow } from "../../model/flows/flow.ts"
import { hiddenNamespace } from "../../model/kernel/dataplane.ts"
import { CONSUL_PORT } from "../../model/networks/consul-mode.ts"
import { gatewaysOf } from "../../model/networks/network.ts"
import type { ServiceRecord } from "../../model/services/service.ts"
import { FlowReader } from "./flow-reader.ts"
import { Recording, type RecordingOptions } from "./recording.ts"

export interface NetworkRecorderOptions extends RecordingOptions {
  /** True while the network is in this node's kernel. */
  isLocal: (networkId: string) => boolean
}

export class NetworkRecorder extends Recording<NetworkRecorderOptions> {
  readonly reader: FlowReader

  constructor(options: NetworkRecorderOptions, networkId: string, predecessor?: Recording) {
    super(options, networkId, `${networkId}.json`, predecessor)
    this.reader = new FlowReader(options, hiddenNamespace(networkId), () => [this])
  }

  get hasClients(): boolean {
    return this.deps.isLocal(this.networkId)
  }

  get allowsDeletion(): boolean {
    return this.isRecording && !this.isClosed
  }

  /** Updates the owners of all addresses from the cluster state. */
  followClusterState(): void {
    const { clusterState } = this.deps
    const records = [...clusterState.endpointsOf(this.networkId), ...clusterState.servicesOf(this.networkId)]
    const ids = new Set(records.map(({ id }) => id))
    for (const id of [...this.history.owners.present.keys()]) if (!ids.has(id)) this.removeOwner(id)
    for (const record of records) this.setOwner(record)
  }

  setOwner(record: EndpointRecord | ServiceRecord): void {
    const now = this.deps.clock.now()
    const owner = { id: record.id, from: Math.min(Date.parse(record.created), now) }
    const history = this.history
    if ("vips" in record) history.setOwner({ ...owner, party: `service ${record.name}`, addresses: record.vips }, now)
    else {
      const addresses = bareAddressesOf(record)
      const identified = isUnidentified(record) ? null : undefined
      history.setOwner({ ...owner, party: `workload ${record.workload}`, addresses, identified }, now)
      this.endpoints.set(record.id, record)
    }
    this.saveSoon()
  }

  count(flow: KernelFlow, readAt: number): boolean {
    const isRecordedElsewhere = this.#isOfRemoteClient(flow, readAt) || this.#isToConsul(flow)
    const record = (counted: FlowRow) => {
      const row = this.withoutProbes(counted, flow.destination)
      if (row) this.history.add(row)
    }
    if (!isRecordedElsewhere && this.history.count(flow, readAt, record)) this.saveLater()
    return true
  }

  /**
   * Whether the flow is a connection that is older than the recording and has its client on another node. The server's
   * packets put such a connection into the server's node too, but only the client's node knows whether the connection
   * goes through a service.
   */
  #isOfRemoteClient({ verdict, connections, source, ageMs }: KernelFlow, readAt: number): boolean {
    if (verdict !== "allowed" || connections > 0) return false
    const owner = this.history.owners.ownerAt(source, readAt - ageMs)
    const client = owner && this.endpoints.get(owner.id)
    return client !== undefined && client.nodeId !== this.deps.nodeId
  }

  /** Whether the flow leads to Consul's API. The kernel records such a connection if it is older than the recording. */
  #isToConsul({ destination, port }: KernelFlow): boolean {
    const network = this.deps.clusterState.networks.get(this.networkId)
    return port === CONSUL_PORT && network !== undefined && gatewaysOf(network).includes(destination)
  }
}
