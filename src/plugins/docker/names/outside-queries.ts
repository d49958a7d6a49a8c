/**
 * Answers the queries of a Docker container for names that no network of ovl has. Docker's resolver gets none of a
 * closed container, because it forwards what it does not know, from the host's namespace and so past the filter.
 */
import { readFileSync } from "node:fs"
import * as z from "zod"
import { tryOr } from "../../../base/errors.ts"
import { parseJson } from "../../../base/json.ts"
import { addressRecord, replyTo } from "../../../dns/answer.ts"
import { RCODE } from "../../../dns/message.ts"
import { rcodeOf } from "../../../dns/response.ts"
import { canonicalIp } from "../../../model/addresses/ip.ts"
import { type NetworkRecord, recordsEgress } from "../../../model/networks/network.ts"
import { askInTurn, isBehindEgress, isFailure } from "../../containers/names/chosen-servers.ts"
import type { ContainerQuery } from "../../containers/names/container-listeners.ts"
import { DOCKER_RESOLVER } from "../../containers/names/dns-tables.ts"
import type { PluginContext } from "../host.ts"
import type { LocalContainers } from "./local-containers.ts"
import { lookups } from "./lookup-order.ts"

/** Docker's API does not show the engine's own name servers. */
const ENGINE_SETTINGS = "/etc/docker/daemon.json"
const settingsSchema = z.object({ dns: z.array(z.string()) })

export interface Client {
  endpointIds: string[]
  networks: NetworkRecord[]
}

export class OutsideQueries {
  #engineServers: string[] = []

  constructor(
    private readonly deps: Pick<PluginContext, "names" | "kernel" | "node">,
    private readonly containers: LocalContainers,
  ) {
    this.readSettings()
  }

  /** Reads the engine's name servers. Call when Docker has started. */
  readSettings(): void {
    const text = tryOr("", () => readFileSync(ENGINE_SETTINGS, "utf8"))
    this.#engineServers = parseJson(settingsSchema, text)?.dns ?? []
  }

  /** Resolves to the answer, or to null for SERVFAIL. */
  async answer(asked: ContainerQuery, client: Client): Promise<Uint8Array | null> {
    if (!client.networks.some(recordsEgress)) return asked.forward(DOCKER_RESOLVER)
    if (client.networks.some(({ closedEgress }) => closedEgress)) return this.#withoutDocker(asked, client)
    // A recording takes the same path where it can. Docker's own queries would be listed as flows of the container,
    // and a rule that is suggested for them would let every name out.
    const answer = await this.#withoutDocker(asked, client)
    const mayBeDockers = answer && rcodeOf(answer) === RCODE.nameError && !this.containers.hasAllNames(asked.netns)
    if (!isFailure(answer) && !mayBeDockers) return answer
    const send = (message: Uint8Array) => asked.forward(DOCKER_RESOLVER, { message })
    return this.deps.names.relay({ ...asked, endpointIds: client.endpointIds, send })
  }

  async #withoutDocker(asked: ContainerQuery, { endpointIds, networks }: Client): Promise<Uint8Array | null> {
    const { names, kernel, node } = this.deps
    const { netns, query, transport } = asked
    if (!query || !endpointIds.every((id) => node.clusterState.endpoints.has(id))) return null
    const attachments = this.containers.attachmentsOf(netns)
    for (const [{ dockerNetwork }, name] of lookups(query.name ?? "", attachments ?? [])) {
      if (!this.containers.has(dockerNetwork, name)) continue
      const records = this.containers
        .addressesOf(dockerNetwork, name)
        .flatMap((each) => addressRecord(each, query.type))
      return replyTo(query, transport, RCODE.ok, records)
    }
    // Until Docker shows the container, a name without a dot may be that of a neighbour on another network.
    if (!attachments && query.labels === 1) return null
    const own = this.containers.inSandbox(netns)?.HostConfig.Dns ?? []
    const listed = (own.length > 0 ? own : this.#engineServers).flatMap((each) => canonicalIp(each) ?? [])
    const servers = listed.filter((each) => each !== DOCKER_RESOLVER)
    const isFromHost = (server: string) => isBehindEgress(kernel, { netns, networks }, server)
    const send = (message: Uint8Array) => askInTurn(asked, servers, { message, isFromHost })
    if (servers.length > 0) return names.relay({ ...asked, endpointIds, send })
    const isInternal = (attachments ?? networks).every(({ internal }) => internal)
    return isInternal ? null : names.relay({ ...asked, endpointIds })
  }
}
