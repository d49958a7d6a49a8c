/**
 * This host's running containers on networks of any driver, as Docker's API shows them. Docker's resolver cannot be
 * asked whether one network has a name: it forwards what it does not know.
 */
import { basename } from "node:path"
import { dropOldest } from "../../../base/drop-oldest.ts"
import { messageOf, nullIfNotFound } from "../../../base/errors.ts"
import { KeyedQueue } from "../../../base/keyed-queue.ts"
import type { Log } from "../../../base/log.ts"
import { RecordIndex } from "../../../model/endpoints/endpoint-index.ts"
import { COMPOSE_PROJECT_LABEL } from "../../../model/labels.ts"
import { foldName } from "../../../model/names.ts"
import type { LabelOrigins } from "../../containers/label-origins.ts"
import { type DockerApi, type DockerContainer, DRIVER } from "../docker-api.ts"
import { type Attachment, inLookupOrder } from "./lookup-order.ts"
import { composeLinks } from "./compose-links.ts"
import { LABEL_MAX_CHARS } from "../../../base/limits.ts"
import { SHARED_LINKS_MAX } from "../../../model/endpoints/container-identity.ts"

/** Docker's default network, on which Docker resolves no container names. */
const DEFAULT_NETWORK = "bridge"
const RETRY_MS = 2_000
const CACHED_NETWORKS_MAX = 1_024
const PROJECT_NAMES_MAX = 16_384

type Shown = DockerContainer["NetworkSettings"]["Networks"][string]

interface Entry {
  id: string
  container: DockerContainer
  /** The links in the container's Compose file. They are read once for each start. Null means that no file could be read. */
  fileLinks: ReadonlyMap<string, string> | null | undefined
  attachments: (Attachment & { dockerEndpoint: string; names: string[]; addresses: string[]; isOfSwarm: boolean })[]
}

export class LocalContainers {
  readonly #entries = new Map<string, Entry>()
  /** Indexes of the containers: by `<network id>/<name>`, by their namespace's file name, and by Docker's endpoint. */
  readonly #byName = new RecordIndex<Entry>()
  readonly #bySandbox = new RecordIndex<Entry>()
  readonly #byEndpoint = new RecordIndex<Entry>()
  /** A cache of facts about Docker's networks, by id. A network's driver and its `Internal` flag never change. */
  readonly #networks = new Map<string, { isOvl: boolean; isOfSwarm: boolean; internal: boolean }>()
  /** `<network id>/<project>/<name>` of the Compose containers that have run on networks of other drivers. */
  readonly #projectNames = new Set<string>()
  /** Inspections of one container follow each other, so that the latest is applied last. */
  readonly #inspections = new KeyedQueue()
  /** True once the inspection of each running container has been tried. */
  isLoaded = false

  constructor(
    private readonly api: DockerApi,
    private readonly origins: Pick<LabelOrigins, "learn" | "of">,
    private readonly log: Log,
  ) {}

  /** Inspects all running containers. Call when events may have been missed. Never rejects. */
  async load(): Promise<void> {
    await this.#retrying(async () => {
      const running = (await this.api.containers()).filter(({ State }) => ["running", "paused"].includes(State))
      // A container that Docker cannot show, such as one that hangs, must not hold back the others.
      for (const id of new Set([...this.#entries.keys(), ...running.map(({ Id }) => Id)]))
        await this.#inspect(id).catch(() => void this.refresh(id))
      this.isLoaded = true
    })
  }

  /** Inspects one container. Call when its networks, name or health have changed. Never rejects. */
  refresh(id: string): Promise<void> {
    return this.#retrying(() => this.#inspect(id))
  }

  /**
   * Forgets a container's addresses on a network that it has left, because the next container may get them. `refresh` is
   * too late for that: Docker answers no inspection while it restarts the container.
   */
  disconnected(id: string, dockerNetwork: string): void {
    const left = this.#entries.get(id)?.attachments.find((each) => each.dockerNetwork === dockerNetwork)
    if (left) left.addresses = []
  }

  /**
   * Returns a container's attachments in Docker's look-up order, or undefined until the container has been inspected.
   */
  attachmentsOf(sandbox: string): readonly Attachment[] | undefined {
    const [entry] = this.#bySandbox.get(basename(sandbox))
    return entry?.attachments
  }

  /** Finds a running container by its id, or by the beginning of its id. */
  find(id: string): DockerContainer | undefined {
    return this.#entries.values().find((entry) => entry.id.startsWith(id))?.container
  }

  containerOf(dockerEndpoint: string): DockerContainer | undefined {
    const [entry] = this.#byEndpoint.get(dockerEndpoint)
    return entry?.container
  }

  /** Whether Docker's resolver has this name, in lower case, on the network. */
  has(dockerNetwork: string, name: string): boolean {
    return this.#byName.count(`${dockerNetwork}/${name}`) > 0
  }

  /** Whether a running container of the Compose project has this name on the network. */
  runsInProject(dockerNetwork: string, project: string, name: string): boolean {
    const named = [...this.#byName.get(`${dockerNetwork}/${name}`)]
    return named.some(({ container }) => container.Config?.Labels?.[COMPOSE_PROJECT_LABEL] === project)
  }

  /** Whether a container of the Compose project has, or has had, this name on a network of another driver. */
  projectHasName(dockerNetwork: string, project: string, name: string): boolean {
    return this.#projectNames.has(`${dockerNetwork}/${project}/${name}`)
  }

  /** Returns the addresses of the containers with this name on the network. */
  addressesOf(dockerNetwork: string, name: string): string[] {
    const attachments = [...this.#byName.get(`${dockerNetwork}/${name}`)].flatMap((entry) => entry.attachments)
    return attachments.filter((each) => each.dockerNetwork === dockerNetwork).flatMap(({ addresses }) => addresses)
  }

  /** Returns `<container>.<network>` for an address on the network, as Docker's resolver does. */
  nameAt(dockerNetwork: string, address: string): string | undefined {
    const attachments = this.#entries.values().flatMap((entry) => entry.attachments)
    const found = attachments.find((each) => each.dockerNetwork === dockerNetwork && each.addresses.includes(address))
    return found && `${found.names[0]}.${found.network}`
  }

  inSandbox(sandbox: string): DockerContainer | undefined {
    const [entry] = this.#bySandbox.get(basename(sandbox))
    return entry?.container
  }

  /** Whether the container is one of Compose whose files ovl cannot read, as when Portainer has deployed it. */
  lacksComposeFiles(sandbox: string): boolean {
    const [entry] = this.#bySandbox.get(basename(sandbox))
    return entry?.fileLinks === null
  }

  /** Whether `has` covers all names on the container's networks. Those of a swarm's other hosts are missing. */
  hasAllNames(sandbox: string): boolean {
    const [entry] = this.#bySandbox.get(basename(sandbox))
    return this.isLoaded && entry !== undefined && !entry.attachments.some(({ isOfSwarm }) => isOfSwarm)
  }

  /** Repeats `read` until it succeeds or the event stream ends. The next event stream loads everything again. */
  async #retrying(read: () => Promise<void>): Promise<void> {
    while (this.api.hasEventStream) {
      try {
        return await read()
      } catch (error) {
        this.log.debug("cannot inspect Docker's containers, will retry", { why: messageOf(error) })
        await Bun.sleep(RETRY_MS)
      }
    }
  }

  #inspect(id: string): Promise<void> {
    return this.#inspections.run(id, async () => {
      const container = await this.api.container(id).catch(nullIfNotFound)
      if (container) await this.origins.learn(this.api, container)
      const entry = container?.State.Running ? await this.#entryOf(container) : null
      const former = this.#entries.get(id)
      if (former) this.#index("remove", former)
      if (entry) this.#index("add", entry)
    })
  }

  #index(change: "add" | "remove", entry: Entry): void {
    if (change === "add") this.#entries.set(entry.id, entry)
    else this.#entries.delete(entry.id)
    this.#bySandbox[change](basename(entry.container.NetworkSettings.SandboxKey), entry)
    for (const { dockerNetwork, dockerEndpoint, names } of entry.attachments) {
      this.#byEndpoint[change](dockerEndpoint, entry)
      for (const name of names) this.#byName[change](`${dockerNetwork}/${foldName(name)}`, entry)
      const project = entry.container.Config?.Labels?.[COMPOSE_PROJECT_LABEL]
      if (!project || this.#networks.get(dockerNetwork)?.isOvl !== false) continue
      for (const name of names) {
        const key = `${dockerNetwork}/${project}/${foldName(name)}`
        this.#projectNames.delete(key)
        this.#projectNames.add(key)
        dropOldest(this.#projectNames, PROJECT_NAMES_MAX)
      }
    }
  }

  async #entryOf(container: DockerContainer): Promise<Entry> {
    const attachments: Entry["attachments"] = []
    let fileLinks = this.#entries.get(container.Id)?.fileLinks
    for (const [network, shown] of Object.entries(container.NetworkSettings.Networks)) {
      if (network === DEFAULT_NETWORK || shown.EndpointID === "") continue
      const { isOvl, isOfSwarm, internal } = await this.#network(shown.NetworkID)
      if (isOvl && fileLinks === undefined)
        fileLinks = await composeLinks(container.Config?.Labels ?? {}, this.origins.of(container.Id).ownKeys)
      const linksOfDocker = new Map(shown.Links?.map(parseLink))
      attachments.push({
        dockerNetwork: shown.NetworkID,
        dockerEndpoint: shown.EndpointID,
        network,
        internal,
        isOfSwarm,
        priority: shown.GwPriority ?? 0,
        gateways: gatewaysOf(shown, isOvl, internal),
        links: new Map([...((isOvl && fileLinks) || []), ...linksOfDocker]),
        linksOfDocker: new Set(linksOfDocker.keys()),
        addresses: [shown.IPAddress, shown.GlobalIPv6Address].filter(Boolean).map(String),
        names: [container.Name, ...aliasesOn(shown, container)],
      })
    }
    return { id: container.Id, container, fileLinks, attachments: inLookupOrder(attachments) }
  }

  async #network(id: string) {
    const known = this.#networks.get(id)
    if (known) return known
    const { Driver, Internal } = await this.api.network(id)
    const facts = { isOvl: Driver === DRIVER, isOfSwarm: Driver === "overlay", internal: Internal ?? false }
    if (this.#networks.size >= CACHED_NETWORKS_MAX) this.#networks.clear()
    this.#networks.set(id, facts)
    return facts
  }
}

/**
 * Returns a container's further names on a network. The first of `DNSNames` is the container's own name, which can be
 * the one before a rename after a restart of Docker with `live-restore`. A host name that equals it is not listed again.
 */
export function aliasesOn(
  { Aliases, DNSNames }: Pick<Shown, "Aliases" | "DNSNames">,
  { Name, Config }: Pick<DockerContainer, "Name" | "Config">,
): string[] {
  const isFurther = (name: string, at: number) => at > 0 || (name !== Name && name === Config?.Hostname)
  return [...(Aliases ?? []), ...(DNSNames?.filter(isFurther) ?? [])]
}

/**
 * Returns the number of address families with a gateway, by which networks are ranked. ovl gives Docker no gateway,
 * which would put its networks behind all bridge networks. So they are ranked like a bridge network with the same
 * addresses. An internal bridge network has no gateway in engines that show `DNSNames`.
 */
function gatewaysOf(shown: Shown, isOvl: boolean, internal: boolean): number {
  if (!isOvl) return [shown.Gateway, shown.IPv6Gateway].filter(Boolean).length
  return internal && shown.DNSNames ? 0 : [shown.IPAddress, shown.GlobalIPv6Address].filter(Boolean).length
}

/** Returns a container's links as alias and container, for its replicas on other hosts. */
export function linksToShare({ NetworkSettings }: DockerContainer): [string, string][] {
  const links = Object.values(NetworkSettings.Networks).flatMap(({ Links }) => Links ?? [])
  const pairs = new Map(
    links
      .filter(({ length }) => length <= LABEL_MAX_CHARS)
      .sort()
      .map(parseLink),
  )
  return [...pairs].filter(([alias, name]) => alias !== name).slice(0, SHARED_LINKS_MAX)
}

/** Parses a link of the form `NAME`, `NAME:ALIAS` or `/NAME:/CLIENT/ALIAS` into its alias and its container's name. */
function parseLink(link: string): [string, string] {
  const [name = "", alias = name] = foldName(link).split(":")
  return [alias.split("/").at(-1)!, name.replace(/^\//, "")]
}
