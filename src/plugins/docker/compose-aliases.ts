/**
 * Handles containers of Compose that lack the alias of their service. After an edit of a network, Compose creates the
 * network again and connects the existing containers without any of their settings (connectNetwork in Compose's
 * pkg/compose/create.go). A container that a user connects without `--alias` lacks the name too.
 */
import { shellWord } from "../../base/shell-word.ts"
import {
  COMPOSE_FILES_LABEL,
  COMPOSE_ONE_OFF_LABEL,
  COMPOSE_PROJECT_LABEL,
  COMPOSE_SERVICE_LABEL,
  composeServiceOf,
} from "../../model/labels.ts"
import type { NetworkRecord } from "../../model/networks/network.ts"
import { problemOfTenant } from "../../model/tenants/tenant.ts"
import type { DockerContainer, DockerNetwork, ListedContainer } from "./docker-api.ts"
import { hasLeftFirstNetwork } from "./first-networks.ts"
import { mirroredNetwork, type PluginContext } from "./host.ts"
import { aliasesOn, type LocalContainers } from "./names/local-containers.ts"
import { newProblem, type Problem } from "../../model/problem.ts"

/** The labels in which Compose records how it was called. */
const DIRECTORY_LABEL = "com.docker.compose.project.working_dir"
const ENVIRONMENT_FILES_LABEL = "com.docker.compose.project.environment_file"
/** A program such as Portainer runs Compose in a container, so the recorded paths are not those of the host. */
const WITHOUT_FILES = "or create the containers again with the program that deployed them"

type Context = Pick<PluginContext, "node" | "state" | "containerLabels">

/** A running container of a Compose service, on a network on which it lacks the service's alias. */
interface Unnamed {
  container: DockerContainer
  project: string
  service: string
  /** The network's name in Docker. */
  name: string
  network: NetworkRecord
}

/** Returns the Compose service of a container, or null for a container of `compose run` or of another program. */
function serviceOf({ containerLabels }: Context, { Id, Config }: DockerContainer) {
  const labels = Config?.Labels ?? {}
  const project = labels[COMPOSE_PROJECT_LABEL]
  if (!project) return null
  const service = composeServiceOf(labels, containerLabels.origins.of(Id).ownKeys)
  return service ? { project, service } : null
}

/** Compose sets the container's name as an alias even if `use_service_name_alias: false` leaves out the service's. */
function hasComposeAliases({ Name }: DockerContainer, aliases: readonly string[]): boolean {
  return aliases.includes(Name)
}

/**
 * Returns the alias that Compose gives a container on a network of its own project, as a list that is otherwise empty.
 * ovl adds no alias on other networks, where the name could be that of another project's service.
 * `aliases` are those that Docker has for the container on this network.
 */
export function serviceAlias(
  context: Context,
  container: DockerContainer,
  networkId: string,
  aliases: readonly string[],
): string[] {
  if (hasComposeAliases(container, aliases)) return []
  const found = serviceOf(context, container)
  const owner = context.node.clusterState.networks.get(networkId)?.labels[COMPOSE_PROJECT_LABEL]
  return found && found.project === owner ? [found.service] : []
}

/**
 * Returns the warnings about running containers that have lost their aliases. It makes no call of Docker's API:
 * `networks` and `listed` are those of the last comparison with Docker's state.
 */
export function lostAliases(
  context: Context,
  running: Pick<LocalContainers, "containerOf">,
  networks: readonly DockerNetwork[],
  listed: readonly ListedContainer[],
): Problem[] {
  const { state } = context
  const createdAt = new Map(networks.map(({ Id, Created }) => [Id, Date.parse(Created ?? "")]))
  const ofProjects: Unnamed[] = []
  const nameless = new Map<string, Unnamed>()
  for (const [dockerEndpoint, { dockerNetwork }] of state.bindings) {
    const container = running.containerOf(dockerEndpoint)
    const found = container && serviceOf(context, container)
    const network = mirroredNetwork(context, dockerNetwork)
    if (!container || !found || !network) continue
    const attachments = Object.entries(container.NetworkSettings.Networks)
    const [name, attachment] = attachments.find(([, { EndpointID }]) => EndpointID === dockerEndpoint)!
    const aliases = attachment.Aliases ?? []
    if (aliases.includes(found.service) || hasComposeAliases(container, aliases)) continue
    // A container that was not moved never had the alias, as with `network_mode: NETWORK`.
    const isNetworkNewer = (createdAt.get(dockerNetwork) ?? 0) > Date.parse(container.Created)
    const unnamed = { container, ...found, name, network }
    if (isNetworkNewer && network.labels[COMPOSE_PROJECT_LABEL] === found.project) ofProjects.push(unnamed)
    else if (hasLeftFirstNetwork(container) || (isNetworkNewer && container.HostConfig.NetworkMode === name)) {
      const names = [container.Name, ...attachments.flatMap(([, each]) => aliasesOn(each, container))]
      const isAnswered = [...names, ...serviceAlias(context, container, network.id, aliases)].includes(found.service)
      if (!isAnswered) nameless.set(container.Id, unnamed)
    }
  }
  const members = membersOf(listed)
  const byNetwork = [...Map.groupBy(ofProjects, ({ name }) => name).values()]
  return [
    ...byNetwork.map((each) => lostSettings(each, members)),
    ...nameless.values().map((each) => lostName(each, members)),
  ]
}

/** Indexes the containers of all Compose services by their network mode, and by `PROJECT/SERVICE`. */
function membersOf(listed: readonly ListedContainer[]) {
  const members = listed
    .filter(({ Labels }) => Labels?.[COMPOSE_ONE_OFF_LABEL] === "False")
    .map(({ Labels, HostConfig }) => ({
      project: Labels?.[COMPOSE_PROJECT_LABEL] ?? "",
      service: Labels?.[COMPOSE_SERVICE_LABEL] ?? "",
      mode: HostConfig.NetworkMode,
    }))
  return {
    byMode: Map.groupBy(members, ({ mode }) => mode),
    byService: Map.groupBy(members, ({ project, service }) => `${project}/${service}`),
  }
}
type Members = ReturnType<typeof membersOf>

/** Returns the warning about the containers that Compose has connected to one network of their project. */
function lostSettings(unnamed: readonly Unnamed[], members: Members): Problem {
  const { project, name, network } = unnamed[0]!
  const services = [...new Set(unnamed.map(({ service }) => service))].sort()
  const problem: Problem = newProblem("compose_aliases_lost", {
    message: `Compose project ${project}: the containers of ${services.join(", ")} were connected to ${name} again, without any aliases, links or fixed addresses of their file`,
    hint: `only the services' own names resolve; run \`${recreateCommand(unnamed, members)}\`, ${WITHOUT_FILES}`,
  })
  return problemOfTenant(problem, network.tenant)
}

/**
 * Returns the warning about a container that a user has moved, and that has its service's name on no network. The hint
 * is not to connect it again: Docker may refuse that once the container's first network is gone.
 */
function lostName(unnamed: Unnamed, members: Members): Problem {
  const { container, project, service, name, network } = unnamed
  const problem: Problem = newProblem("compose_aliases_lost", {
    message: `Compose project ${project}: container ${container.Name} was moved to ${name} without the name of its service, ${service}`,
    hint: `make sure that its Compose file names the network ${name}, and run \`${recreateCommand([unnamed], members)}\`, ${WITHOUT_FILES}`,
  })
  return problemOfTenant(problem, network.tenant)
}

/** Returns the command that creates containers of one project again. It starts no service of another host. */
function recreateCommand(unnamed: readonly Unnamed[], members: Members): string {
  const { container, project } = unnamed[0]!
  // A container with `network_mode: service:NAME` refers to the other container by id, so it is created again too.
  const sharing = unnamed
    .flatMap((each) => members.byMode.get(`container:${each.container.Id}`) ?? [])
    .filter((each) => each.project === project)
  const services = [...new Set([...unnamed, ...sharing].map(({ service }) => service))].sort()
  // Compose would remove the replicas that an earlier `--scale` has added.
  const scales = services.flatMap((service) => {
    const replicas = members.byService.get(`${project}/${service}`)?.length ?? 1
    return replicas > 1 ? [`${service}=${replicas}`] : []
  })
  const labels = container.Config?.Labels ?? {}
  const option = (name: string, values: string[]) => values.flatMap((value) => (value ? [name, value] : []))
  // A file that Compose has read from its standard input is recorded as `-`.
  const files = (label: string) => labels[label]?.split(",").filter((path) => path !== "-") ?? []
  const words = [
    ...["docker", "compose", "-p", project],
    ...option("--project-directory", [labels[DIRECTORY_LABEL] ?? ""]),
    ...option("-f", files(COMPOSE_FILES_LABEL)),
    ...option("--env-file", files(ENVIRONMENT_FILES_LABEL)),
    ...["up", "-d", "--force-recreate", "--no-deps", ...option("--scale", scales), ...services],
  ]
  return words.map(shellWord).join(" ")
}
