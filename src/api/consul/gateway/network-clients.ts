/** Admits the connections of one network's workloads to Consul's API, and closes them when their access ends. */
import type { Socket } from "node:net"
import type { AgentContext } from "../../../agent/components.ts"
import type { PendingRules } from "../../../agent/cluster-state/pending-rules.ts"
import type { FlowRecorder } from "../../../agent/flows/flow-recorder.ts"
import type { Shares } from "../../../base/shares.ts"
import { canonicalIp, familyOf } from "../../../model/addresses/ip.ts"
import { WILDCARD } from "../../../model/dns/domain.ts"
import type { NameRecord } from "../../../model/dns/name.ts"
import { CONSUL_FLOW_END } from "../../../model/flows/flow.ts"
import { CONSUL_PORT } from "../../../model/networks/consul-mode.ts"
import { gatewaysOf, type NetworkRecord } from "../../../model/networks/network.ts"
import { type ConsulClient, consulClients } from "../../../model/rules/consul-clients.ts"
import { CONSUL_SELECTOR } from "../../../model/services/selector.ts"
import { formatAddress } from "../../../transport/address.ts"
import { consulText } from "../../errors.ts"
import type { Application } from "../../request-context.ts"
import type { ConnectionHandler } from "./bounded-server.ts"

/** The most connections of one workload, which is also the default of Consul's `http_max_conns_per_client`. */
export const WORKLOAD_CONNECTIONS_MAX = 200
const NETWORK_CONNECTIONS_MAX = 1_024
/** The most connections of a network that only wait for their refusal. They take no room from allowed workloads. */
const REFUSED_CONNECTIONS_MAX = 16
/** The longest that a request waits until the rules can judge its workload. */
const VERDICT_WITHIN_MS = 4_000

const NO_WORKLOAD = "the address belongs to no workload of this node"

export interface NetworkClientsOptions extends Pick<AgentContext, "nodeId" | "clusterState" | "clock"> {
  app: Application
  flows: Pick<FlowRecorder, "add">
  pendingRules: Pick<PendingRules, "has" | "wait">
  /** The limit on the connections of all networks of this node. */
  connections: Shares
}

interface OpenConnection {
  address: string
  endpointId: string
  /** False while the rules cannot judge the workload yet. */
  wasAllowed: boolean
}

export class NetworkClients {
  readonly #deps: NetworkClientsOptions
  #network: NetworkRecord
  /** The local endpoints by address; null until they are needed after a change of the cluster state. */
  #clients: Map<string, ConsulClient> | null = null
  readonly #open = new Map<Socket, OpenConnection>()
  #refused = 0

  constructor(options: NetworkClientsOptions, network: NetworkRecord) {
    this.#deps = options
    this.#network = network
  }

  /** Closes the connections whose access has ended. Call it after each change of the cluster state. */
  update(network: NetworkRecord): void {
    const hasSameKeys = network.consulPrefix === this.#network.consulPrefix
    this.#network = network
    this.#clients = null
    for (const [socket, { address, endpointId, wasAllowed }] of this.#open) {
      const client = this.#clientAt(address)
      if (!hasSameKeys || client?.endpointId !== endpointId || (wasAllowed && !client.isAllowed)) socket.destroy()
    }
  }

  /** Returns the handlers for a new connection, or null if it exceeds a limit. */
  accept(socket: Socket): ConnectionHandler | null {
    const address = canonicalIp(socket.remoteAddress ?? "") ?? ""
    // Only the daemon's own probe has a gateway address as its source.
    if (gatewaysOf(this.#network).includes(address)) return { answer: () => new Response(), onClose() {} }
    const client = this.#clientAt(address)
    if (!client) return this.#refuse(NO_WORKLOAD)
    if (client.isAllowed) this.#recordFlow(address, client, 1)
    else if (!this.#deps.pendingRules.has([client.endpointId])) {
      this.#recordFlow(address, client, 1)
      return this.#refuse(noRule(client))
    }
    return this.#hasRoomFor(client) ? this.#admit(socket, address, client) : null
  }

  #admit(socket: Socket, address: string, admitted: ConsulClient): ConnectionHandler {
    const release = this.#deps.connections.take(this.#network.tenant)
    const remote = formatAddress({ host: address, port: socket.remotePort ?? 0 })
    const connection = { address, endpointId: admitted.endpointId, wasAllowed: admitted.isAllowed }
    this.#open.set(socket, connection)
    return {
      answer: async (request, target) => {
        const refusal = connection.wasAllowed ? null : await this.#judgeLate(connection)
        if (refusal) return refusal
        // The client is looked up again, because a container gets its name after its start.
        const client = this.#clientAt(address) ?? admitted
        this.#recordFlow(address, client, 0)
        const { id: networkId } = this.#network
        const isOwnName = (name: string) => this.#isGatewayName(name)
        const listener = { kind: "gateway", networkId, workload: client.workload, isOwnName } as const
        return this.#deps.app.fetch(request, { listener, target, remote: () => remote, disableIdleTimeout() {} })
      },
      onClose: () => {
        this.#open.delete(socket)
        release()
      },
    }
  }

  /** Waits until the rules can judge a connection that came before then. Resolves to its refusal, or to null. */
  async #judgeLate(connection: OpenConnection): Promise<Response | null> {
    const { pendingRules } = this.#deps
    const { address, endpointId } = connection
    await pendingRules.wait([endpointId], VERDICT_WITHIN_MS)
    const client = this.#clientAt(address)
    if (client?.endpointId !== endpointId) return denied(NO_WORKLOAD)
    // Consul answers 500 while it has no leader, so that is the status on which its clients try again.
    if (!client.isAllowed && pendingRules.has([endpointId]))
      return consulText(500, `the rules do not select ${client.workload} yet: try again`, { Connection: "close" })
    this.#recordFlow(address, client, 1)
    connection.wasAllowed = client.isAllowed
    return client.isAllowed ? null : denied(noRule(client))
  }

  #refuse(why: string): ConnectionHandler | null {
    if (this.#refused >= REFUSED_CONNECTIONS_MAX) return null
    this.#refused++
    return { answer: () => denied(why), onClose: () => void this.#refused-- }
  }

  /** Returns true if the network has a record of exactly this name with a gateway address. */
  #isGatewayName(name: string): boolean {
    const gateways = gatewaysOf(this.#network)
    const isMeant = (each: NameRecord) => each.networkId === this.#network.id && each.name === name
    const record = name.startsWith(WILDCARD)
      ? undefined
      : this.#deps.clusterState.records("names").values().find(isMeant)
    return record?.to?.some((target) => gateways.includes(target)) ?? false
  }

  #hasRoomFor({ endpointId }: ConsulClient): boolean {
    if (this.#open.size >= NETWORK_CONNECTIONS_MAX || !this.#deps.connections.admits(this.#network.tenant)) return false
    return [...this.#open.values()].filter((each) => each.endpointId === endpointId).length < WORKLOAD_CONNECTIONS_MAX
  }

  #clientAt(address: string): ConsulClient | undefined {
    this.#clients ??= consulClients(this.#deps.clusterState, this.#network, this.#deps.nodeId)
    return this.#clients.get(address)
  }

  #recordFlow(address: string, { workload, isAllowed }: ConsulClient, connections: number): void {
    this.#deps.flows.add(this.#network.id, {
      from: `workload ${workload}`,
      to: CONSUL_FLOW_END,
      family: familyOf(address),
      protocol: "tcp",
      port: CONSUL_PORT,
      verdict: isAllowed ? "allowed" : "refused",
      connections,
      last: this.#deps.clock.now(),
    })
  }
}

function noRule({ workload }: ConsulClient): string {
  return `the network is closed, and no rule allows ${workload} to ${CONSUL_SELECTOR}`
}

function denied(why: string): Response {
  return consulText(403, `Permission denied: ${why}`, { Connection: "close" })
}
