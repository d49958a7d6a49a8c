/** Describes Docker's containers to `NameHolders`, and refuses the first start of a second copy. */
import { statSync } from "node:fs"
import { tryOr } from "../../../base/errors.ts"
import { type ContainerIdentity, isSecondCopy } from "../../../model/endpoints/container-identity.ts"
import type { EndpointRecord } from "../../../model/endpoints/endpoint.ts"
import type { Asker } from "../../../model/endpoints/name-choice.ts"
import { COMPOSE_HASH_LABEL } from "../../../model/labels.ts"
import type { NetworkRecord } from "../../../model/networks/network.ts"
import type { Problem } from "../../../model/problem.ts"
import { composeProjectOf } from "../../../model/proxy/entry.ts"
import { type Subject, subjectOf } from "../../containers/names/name-holders.ts"
import { type DockerContainer, type ListedContainer, withEndpointId } from "../docker-api.ts"
import { mirroredNetwork, type PluginContext } from "../host.ts"
import type { LocalContainers } from "./local-containers.ts"

/** The most stopped containers among which a starting one is sought, the newest first. */
const LISTED_MAX = 128

export class DockerHolders {
  readonly #c: PluginContext
  readonly #subjects = new WeakMap<object, Subject>()

  constructor(context: PluginContext) {
    this.#c = context
  }

  /**
   * Refuses the first start of a Compose service with data that another live host has. Call in Join: Docker's network
   * then shows the container's name in every version. A start passes if Docker does not answer, as at a boot.
   * Errors: second_copy (conflict).
   */
  async admit(dockerEndpoint: string): Promise<void> {
    const { api, node, state, nameHolders } = this.#c
    const dockerNetwork = state.bindings.get(dockerEndpoint)?.dockerNetwork ?? ""
    const network = mirroredNetwork(this.#c, dockerNetwork)
    if (!network || !api.hasEventStream || node.clusterState.nodes.size < 2) return
    const stopped = await api.stoppedContainers(LISTED_MAX).catch(() => [])
    const created = stopped.filter(({ State }) => State === "created")
    const refusals = new Map(created.map((each) => [each.Name, nameHolders.refusal(this.#subjectOf(each), network)]))
    if (!refusals.values().some(Boolean)) return
    const shown = await api.network(dockerNetwork).catch(() => null)
    const joining = withEndpointId(shown?.Containers, dockerEndpoint)
    const refusal = joining && refusals.get(joining.Name)
    if (refusal) throw refusal
  }

  identify(container: DockerContainer, endpoint: EndpointRecord): ContainerIdentity | undefined {
    const { nameHolders, containerLabels, node } = this.#c
    const { Name, Config, Created } = container
    const identity = nameHolders.identify(this.#subjectOf(container), Date.parse(Created), endpoint)
    if (!identity || (identity.service && isSecondCopy({ identity }))) return identity
    // The accessories of all destinations of Kamal have one name, so a rule needs the node to tell them apart.
    const ofHost = (identity.hasData || Config?.Labels?.service === Name) && { aliases: [`${Name}.${node.name}`] }
    return { ...identity, ...(containerLabels.identityOf(endpoint.networkId, container) ?? ofHost) }
  }

  askerOf(container: DockerContainer, network: NetworkRecord | undefined): Asker {
    return this.#c.nameHolders.askerOf(this.#subjectOf(container), Date.parse(container.Created), network)
  }

  claim(container: DockerContainer | ListedContainer, aliases?: { networkId: string; names: string[] }): void {
    this.#c.nameHolders.claim(this.#subjectOf(container), { aliases, hasExited: container.State === "exited" })
  }

  /** Returns the problems of the running containers with data. */
  problems(running: Pick<LocalContainers, "containerOf">): Problem[] {
    const { nameHolders, state } = this.#c
    return [...state.bindings].flatMap(([dockerEndpoint, { dockerNetwork }]) => {
      const container = running.containerOf(dockerEndpoint)
      const networkId = state.networks.get(dockerNetwork) ?? ""
      return (container && nameHolders.problemOf(this.#subjectOf(container), networkId)) ?? []
    })
  }

  #subjectOf(container: DockerContainer | ListedContainer): Subject {
    return this.#subjects.getOrInsertComputed(container, () => {
      const { containerLabels, engineProcess } = this.#c
      const { Id: id, Name: name, Mounts } = container
      const labels = ("Labels" in container ? container.Labels : (container as DockerContainer).Config?.Labels) ?? {}
      const origin = containerLabels.origins.of(id)
      // Without the image, all labels count: no image of a registry has Compose's hash of a configuration.
      const ownKeys = origin.isComplete ? origin.ownKeys : Object.keys(labels)
      const project = ownKeys.includes(COMPOSE_HASH_LABEL) ? composeProjectOf(labels, ownKeys) : undefined
      // Docker creates a missing source as a directory.
      const isDirectory = (path: string) => tryOr(true, () => statSync(engineProcess.pathOf(path)).isDirectory())
      const facts = { id, name, project, labels, ownKeys, mounts: Mounts ?? [], isDirectory }
      return subjectOf({ ...facts, runtime: "docker", compose: "docker compose" })
    })
  }
}
