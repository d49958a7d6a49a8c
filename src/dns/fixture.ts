/** For tests: a cluster state, and a name server that answers from it. */
import { ManualClock } from "../base/manual-clock.ts"
import { ClusterState, type ChangeBatch } from "../model/cluster-state.ts"
import type { EndpointRecord } from "../model/endpoints/endpoint.ts"
import type { NetworkRecord } from "../model/networks/network.ts"
import { answerMessage, type DnsTransport } from "./answer.ts"
import { type QuestionOptions, question, readable, type TypeName } from "./test-messages.ts"
import { SearchListQueries } from "./resolv-conf.ts"
import { WorkloadNames } from "./workload-names.ts"
import { OwnNames } from "./own-names.ts"

export const [RED, GREEN, BLUE] = ["r", "g", "b"].map((letter) => letter.repeat(64)) as [string, string, string]
export const NODE = "n1"

export function network(id: string, name: string, subnet: string, given: Partial<NetworkRecord> = {}): NetworkRecord {
  const gateway = `${subnet.split(/[.:][^.:]*\//)[0]}${subnet.includes(":") ? "::1" : ".1"}`
  return { id, name, tenant: "default", subnets: [{ subnet, gateway }], internal: false, ...given } as NetworkRecord
}

let made = 0
export function endpoint(networkId: string, workload: string, ip: string, given: object = {}): EndpointRecord {
  const id = String(++made).padStart(12, "0").padEnd(64, "0")
  const netns = `/run/netns/ovl-${workload}`
  return { id, networkId, nodeId: NODE, workload, name: workload, ip, netns, ...given } as EndpointRecord
}

export class World {
  readonly clusterState = new ClusterState()
  readonly clock = new ManualClock()
  readonly names = new WorkloadNames(this.clusterState, NODE, this.clock)
  readonly ownNames = new OwnNames(this.clusterState)
  readonly search = new SearchListQueries(this.clock, () => ["corp.example", "Example.org."])

  constructor(networks: NetworkRecord[], endpoints: EndpointRecord[], open: string[]) {
    this.change(
      ...networks.map((value) => ({ type: "network" as const, id: value.id, value })),
      ...endpoints.map((value) => ({ type: "endpoint" as const, id: value.id, value })),
    )
    for (const id of open) this.names.serveNetwork(id)
  }

  change(...changes: ChangeBatch["changes"]): void {
    const batch = { revision: this.clusterState.revision + 1, snapshot: false, changes }
    this.clusterState.apply(batch)
    this.names.applyBatch(batch)
    this.ownNames.applyBatch(batch)
  }

  message(from: string, bytes: Uint8Array, transport: DnsTransport = "udp", through = RED): string {
    const outcome = answerMessage(this, through, from, bytes, transport)
    if ("forward" in outcome) return "forwarded"
    if ("own" in outcome) return "zone" in outcome.own ? `zone ${outcome.own.zone.name}` : readable(outcome.own.message)
    return outcome.reply === null ? "nothing" : readable(outcome.reply)
  }

  ask(from: string, name: string, type: TypeName = "A", options: QuestionOptions & { through?: string } = {}): string {
    return this.message(from, question(name, type, options), "udp", options.through ?? RED)
  }
}
