/** Chooses the endpoints on which the catalog lists containers by their labels of Traefik, and reports what is not listed. */
import type { AgentContext } from "../../agent/components.ts"
import { keepOnly } from "../../base/collections.ts"
import { bareIp } from "../../model/addresses/ip.ts"
import type { ChangeBatch } from "../../model/cluster-state.ts"
import { addressesOf, type EndpointRecord, type LabelsAndHealth } from "../../model/endpoints/endpoint.ts"
import type { Labels } from "../../model/labels.ts"
import { tenantOf } from "../../model/name-rule.ts"
import { composeProjectOf, decideProxyEntry, type Flaw, type ProxyDecision } from "../../model/proxy/entry.ts"
import { isEnabled, NETWORK_LABEL } from "../../model/proxy/traefik-labels.ts"
import { MEMBERSHIP_LABEL } from "../../model/services/from-labels.ts"
import { problemOfTenant } from "../../model/tenants/tenant.ts"
import type { DockerContainer } from "../docker/docker-api.ts"
import { routeProblems } from "../../model/proxy/problems.ts"
import { DOCKER_PROGRAM } from "../../model/endpoints/endpoint-kind.ts"
import { newProblem, type Problem } from "../../model/problem.ts"
import { nameInDocker } from "../../model/networks/long-names.ts"

type Container = Pick<DockerContainer, "Name" | "Config"> & Partial<Pick<DockerContainer, "NetworkSettings" | "State">>

/** A container's decision for one of its endpoints. `isChosen` is false if a label names another network. */
type Verdict = ProxyDecision & { isChosen: boolean }

const NOT_OF_DOCKER: ProxyDecision = {
  flaws: [
    { why: "only containers of Docker are listed by these labels alone", hint: "add the label ovl.service.port=PORT" },
  ],
}

export type ProxyEntriesOptions = Pick<AgentContext, "nodeId" | "clusterState" | "serviceTracker">

export class ProxyEntries {
  readonly #deps: ProxyEntriesOptions
  /** The verdicts on the endpoints of this node's containers that ask for Traefik, by endpoint id. */
  readonly #verdicts = new Map<string, Verdict>()

  constructor(options: ProxyEntriesOptions) {
    this.#deps = options
  }

  /** Returns true if running containers may now have other entries. */
  applyBatch({ changes }: ChangeBatch): boolean {
    const { endpoints } = this.#deps.clusterState
    keepOnly(this.#verdicts, endpoints)
    const isUpdated = changes.some(({ type, value }) => type === "network" && value?.updated)
    return this.#verdicts.size > 0 && isUpdated
  }

  /** Returns the fields of a container's endpoint. `stored` are the labels that it gets. A new endpoint has no `id`. */
  fit(
    { id, networkId }: { id?: string | undefined; networkId: string },
    container: Container,
    { ownKeys, stored }: { ownKeys: readonly string[]; stored: Labels },
  ): Pick<LabelsAndHealth, "project" | "proxy"> {
    const { clusterState } = this.#deps
    const labels = container.Config?.Labels ?? {}
    const { Networks = {}, Ports } = container.NetworkSettings ?? {}
    const endpoint = id === undefined ? undefined : clusterState.endpoints.get(id)
    const siblings = endpoint ? this.#endpointsOfContainer(endpoint) : []
    const attached = [{ networkId }, ...siblings].flatMap((each) => this.#runtimeName(each.networkId))
    const decision = decideProxyEntry({
      name: container.Name,
      labels,
      ownKeys,
      stored,
      exposedPorts: Object.keys({ ...container.Config?.ExposedPorts, ...Ports }).map((port) =>
        Number.parseInt(port, 10),
      ),
      networks: [...new Set([...Object.keys(Networks), ...attached])],
    })
    // Docker's network may have another name than the cluster's, so the container's address identifies it too.
    const hasAddressOf = (network: string) =>
      endpoint !== undefined && addressesOf(endpoint).some((each) => bareIp(each) === Networks[network]?.IPAddress)
    const { network, entry } = decision ?? {}
    const isChosen = !network || this.#runtimeName(networkId).includes(network) || hasAddressOf(network)
    if (id && decision) this.#verdicts.set(id, { ...decision, isChosen })
    else if (id) this.#verdicts.delete(id)
    const project = composeProjectOf(labels, ownKeys)
    // The service of a member has its labels of Traefik as tags.
    const isListed = isChosen && clusterState.networks.get(networkId)?.proxyLabels && !(MEMBERSHIP_LABEL in stored)
    // A paused container would accept Traefik's connections, and answer none.
    return { ...(project && { project }), ...(isListed && !container.State?.Paused && entry && { proxy: entry }) }
  }

  problems(): Problem[] {
    const { nodeId, clusterState, serviceTracker } = this.#deps
    const own = clusterState
      .endpointsOfNode(nodeId)
      .filter(
        ({ id, owner, labels }) => this.#verdicts.has(id) || (owner?.program !== DOCKER_PROGRAM && isEnabled(labels)),
      )
    if (own.length === 0) return []
    const services = [...serviceTracker.services.values()]
    const proxied = [...clusterState.endpoints.values().filter(({ proxy }) => proxy)]
    const ofRoutes = [...new Set(own.map(tenantOf))].flatMap((tenant) => {
      const { networks } = clusterState.of(tenant)
      const ofTenant = services.filter(({ service }) => networks.has(service.networkId))
      return routeProblems(
        nodeId,
        ofTenant,
        proxied.filter(({ networkId }) => networks.has(networkId)),
      )
    })
    const memberIds = new Set(services.flatMap(({ members }) => members.map(({ endpoint }) => endpoint.id)))
    return [...this.#listingProblems(own, memberIds), ...ofRoutes]
  }

  /** `memberIds` are the endpoints that are members of services, which the catalog lists anyway. */
  #listingProblems(endpoints: readonly EndpointRecord[], memberIds: ReadonlySet<string>): Problem[] {
    const { networks } = this.#deps.clusterState
    const asking = endpoints.filter(({ networkId }) => networks.get(networkId)?.proxyLabels !== false)
    const isMember = ({ id, labels = {} }: EndpointRecord) => memberIds.has(id) || MEMBERSHIP_LABEL in labels
    return [...Map.groupBy(asking, ({ tenant, workload }) => `${tenant} ${workload}`).values()].flatMap((own) => {
      const first = own[0]!
      const hasEntry = own.some(({ proxy }) => proxy)
      const isListed = hasEntry || this.#endpointsOfContainer(first).some(isMember)
      const found = (this.#verdicts.get(first.id)?.flaws ?? []).filter(({ isOfImage }) => hasEntry || isOfImage)
      const flaws = isListed ? found : this.#whyNotListed(own)
      const subject = `${this.#verdicts.has(first.id) ? "container" : "workload"} ${first.workload}${isListed ? "" : " is not listed for Traefik"}`
      return flaws.map(({ why, hint }) =>
        problemOfTenant(newProblem("proxy_labels_ignored", { message: `${subject}: ${why}`, hint }), first.tenant),
      )
    })
  }

  #whyNotListed(own: readonly EndpointRecord[]): Flaw[] {
    const { clusterState } = this.#deps
    const { entry, network, flaws } = this.#verdicts.get(own[0]!.id) ?? NOT_OF_DOCKER
    if (!entry) return flaws
    const chosen = own.find(({ id }) => this.#verdicts.get(id)?.isChosen)
    const name = clusterState.nameOf("networks", (chosen ?? own[0]!).networkId)
    const hint = `to show its labels of Traefik to the hosts on the network, run \`ovl network update ${name} --proxy-labels\`; --no-proxy-labels clears this warning`
    if (!chosen) {
      const why = `${NETWORK_LABEL} names ${network}, which is not a network of ovl with --proxy-labels`
      return [
        {
          why,
          hint: `name ${name} in the label, or clear this warning: \`ovl network update ${name} --no-proxy-labels\``,
        },
      ]
    }
    const isOn = clusterState.networks.get(chosen.networkId)?.proxyLabels
    return isOn ? [] : [{ why: `network ${name} was created without --proxy-labels`, hint }]
  }

  #endpointsOfContainer({ nodeId, workload, tenant }: EndpointRecord): EndpointRecord[] {
    return this.#deps.clusterState.endpointsOfWorkloadOn(nodeId, workload, tenant)
  }

  #runtimeName(networkId: string): string[] {
    const network = this.#deps.clusterState.networks.get(networkId)
    return network ? [nameInDocker(network)] : []
  }
}
