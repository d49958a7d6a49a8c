/** The calls of Docker's API that the plugin makes, over Docker's Unix socket. */
import { realpathSync } from "node:fs"
import { basename } from "node:path"
import * as z from "zod"
import { asOvlError, messageOf, OvlError, tryOr } from "../../base/errors.ts"
import { parseSignal } from "../../model/workloads/signals.ts"
import { parseJson, parseJsonOrNull } from "../../base/json.ts"
import { ActivatedSocket } from "../../linux/net/activated-socket.ts"
import type { Labels } from "../../model/labels.ts"

export const DRIVER = "ovl"
/** Marks a network that only holds the name of a network that Docker cannot use, so that no user creates another. */
export const NAME_HOLDER_LABEL = "ovl.name-holder"
export const STOPPED_STATES: readonly string[] = ["created", "exited"]
const CALL_TIMEOUT_MS = 10_000
/** The longest line of Docker's event stream that is kept. Relevant events have a few hundred bytes. */
const EVENT_MAX_CHARS = 1_048_576
/** Podman's service sets this header in every answer. The package podman-docker links Docker's socket to this file. */
const PODMAN_HEADER = "libpod-api-version"
const PODMAN_SOCKET_NAME = "podman.sock"

const labelsSchema = z.record(z.string(), z.string()).nullish()

const ipamConfigSchema = z.object({
  Subnet: z.string().nullish(),
  IPRange: z.string().nullish(),
  Gateway: z.string().nullish(),
})

const dockerNetworkSchema = z.object({
  Id: z.string(),
  Name: z.string(),
  Driver: z.string(),
  Scope: z.string().nullish(),
  Created: z.string().nullish(),
  EnableIPv6: z.boolean().nullish(),
  Internal: z.boolean().nullish(),
  IPAM: z.object({
    Driver: z.string().nullish(),
    Options: labelsSchema,
    Config: z.array(ipamConfigSchema).nullish(),
  }),
  Options: labelsSchema,
  Labels: labelsSchema,
  /**
   * The network's containers, by container id or, while a container starts, by `ep-<endpoint id>`. Docker includes them
   * only in the answer for a single network.
   */
  Containers: z
    .record(
      z.string(),
      z.object({ Name: z.string(), EndpointID: z.string(), IPv4Address: z.string(), IPv6Address: z.string() }),
    )
    .nullish(),
})
export type DockerNetwork = z.infer<typeof dockerNetworkSchema>

/** Finds the entry of an endpoint among a network's containers, or among a container's networks. */
export function withEndpointId<T extends { EndpointID: string }>(
  entries: Record<string, T> | null | undefined,
  dockerEndpoint: string,
): T | undefined {
  return Object.values(entries ?? {}).find(({ EndpointID }) => EndpointID === dockerEndpoint)
}

export function isOfOtherDriver({ Driver, Labels }: DockerNetwork): boolean {
  return Driver !== DRIVER && Labels?.[NAME_HOLDER_LABEL] === undefined
}

/**
 * A container's attachment to a network. Unknown fields are kept, so that it can be connected again with the same
 * settings.
 */
const attachmentSchema = z.looseObject({
  NetworkID: z.string(),
  EndpointID: z.string(),
  /** Before the container's first start on the network, this is the requested MAC. It is empty after a stop. */
  MacAddress: z.string().nullish(),
  Aliases: z.array(z.string()).nullish(),
  /** The container's name, aliases, short id and host name. Docker has this field since version 25. */
  DNSNames: z.array(z.string()).nullish(),
  Links: z.array(z.string()).nullish(),
  GwPriority: z.number().nullish(),
  /** The addresses that the user chose. */
  IPAMConfig: z.looseObject({ IPv4Address: z.string().nullish(), IPv6Address: z.string().nullish() }).nullish(),
})

/** A container's attachments, by network name. */
const attachmentsSchema = z
  .record(z.string(), attachmentSchema)
  .nullish()
  .transform((attachments) => attachments ?? {})

const configSchema = z
  .object({
    Labels: labelsSchema,
    StopSignal: z.string().nullish(),
    Hostname: z.string().nullish(),
    ExposedPorts: z.record(z.string(), z.unknown()).nullish(),
  })
  .nullish()

/** The network with which a container was created, as the user named it, or a mode such as `container:ID`. */
const networkModeSchema = z.string().default("")

const mountsSchema = z
  .array(
    z.object({
      Type: z.string().default(""),
      Source: z.string().default(""),
      Destination: z.string(),
      RW: z.boolean(),
    }),
  )
  .nullish()

const containerSchema = z.object({
  Id: z.string(),
  Image: z.string(),
  Created: z.string(),
  /** How often the restart policy has applied since the last start through the API. */
  RestartCount: z.number().default(0),
  Name: z.string().transform((name) => name.replace(/^\//, "")),
  State: z.object({
    Running: z.boolean(),
    Paused: z.boolean().optional(),
    Pid: z.number(),
    Error: z.string(),
    Health: z.object({ Status: z.string() }).nullish(),
  }),
  Config: configSchema,
  Mounts: mountsSchema,
  HostConfig: z.object({
    NetworkMode: networkModeSchema,
    RestartPolicy: z.object({ Name: z.string(), MaximumRetryCount: z.number().nullish() }),
    AutoRemove: z.boolean().nullish(),
    Dns: z.array(z.string()).nullish(),
  }),
  NetworkSettings: z.object({
    SandboxKey: z.string(),
    Networks: attachmentsSchema,
    /** The host's addresses for each exposed port, such as `80/tcp`. An unpublished port has none. */
    Ports: z.record(z.string(), z.array(z.object({ HostIp: z.string() })).nullable()).nullish(),
  }),
})
export type DockerContainer = z.infer<typeof containerSchema>

const listedContainerSchema = z
  .object({
    Id: z.string(),
    /** The container's names, including the names of legacy links, such as `/web/db`. */
    Names: z.array(z.string()).nullish(),
    State: z.string(),
    ImageID: z.string(),
    Labels: labelsSchema,
    Mounts: mountsSchema,
    HostConfig: z.object({ NetworkMode: networkModeSchema }),
    NetworkSettings: z.object({ Networks: attachmentsSchema }),
  })
  .transform(({ Names, ...rest }) => ({ ...rest, Name: Names?.find((each) => !each.includes("/", 1))?.slice(1) ?? "" }))
export type ListedContainer = z.infer<typeof listedContainerSchema>

export function hasRestartPolicy({ HostConfig }: DockerContainer): boolean {
  return !["", "no"].includes(HostConfig.RestartPolicy.Name)
}

/** Whether the signal is meant to end the container, unlike a SIGHUP that reloads its configuration. */
export function isStopSignal({ Config }: DockerContainer, signal: number): boolean {
  return ["KILL", Config?.StopSignal || "TERM"].some((name) => tryOr(0, () => parseSignal(name)) === signal)
}

const eventSchema = z.object({
  Type: z.string(),
  Action: z.string(),
  Actor: z.object({ ID: z.string(), Attributes: labelsSchema }),
})
export type DockerEvent = z.infer<typeof eventSchema>

const infoSchema = z.object({
  DockerRootDir: z.string(),
  ServerVersion: z.string(),
  LiveRestoreEnabled: z.boolean().nullish(),
  Swarm: z.object({ LocalNodeState: z.string() }).nullish(),
  /** The pools of flags and daemon.json. The built-in pools are not listed (fillDefaultAddressPools in daemon/info.go). */
  DefaultAddressPools: z.array(z.object({ Base: z.string() })).nullish(),
})
export type EngineInfo = z.infer<typeof infoSchema>

/** Whether the engine's version is in a range of semver. A suffix such as `+dfsg4` or `-rc.1` does not count. */
export function hasVersion({ ServerVersion }: Pick<EngineInfo, "ServerVersion">, range: string): boolean {
  const version = /^\d+\.\d+\.\d+/.exec(ServerVersion)?.[0]
  return version !== undefined && Bun.semver.satisfies(version, range)
}

export function isInSwarm({ Swarm }: EngineInfo): boolean {
  return (Swarm?.LocalNodeState || "inactive") !== "inactive"
}

export type NetworkCreation = Partial<Omit<DockerNetwork, "Id" | "Driver" | "Scope" | "Created" | "Containers">> & {
  EnableIPv4?: boolean
}

export function isPodmanError(error: unknown): boolean {
  return asOvlError(error).code === "docker_is_podman"
}

/**
 * A client of Docker's API. No call starts a stopped Docker. Errors of all calls: docker_failed (unavailable),
 * docker_refused (not_found, conflict), docker_is_podman (conflict).
 */
export class DockerApi {
  readonly #activation: ActivatedSocket
  /** True while `events` is connected: the engine is then known to serve its API. */
  hasEventStream = false
  /** Ends the event stream when the socket's path has passed to Podman. */
  #engineLost = new AbortController()

  constructor(private readonly socket: string) {
    this.#activation = new ActivatedSocket(socket)
  }

  /** The networks of the driver `ovl`. */
  networks(): Promise<DockerNetwork[]> {
    return this.#networksWith({ driver: [DRIVER] })
  }

  nameHolders(): Promise<DockerNetwork[]> {
    return this.#networksWith({ label: [NAME_HOLDER_LABEL] })
  }

  async #networksWith(filter: object): Promise<DockerNetwork[]> {
    const filters = encodeURIComponent(JSON.stringify(filter))
    return z.array(dockerNetworkSchema).parse(await this.#call("GET", `/networks?filters=${filters}`))
  }

  /** Lists the networks of all drivers, without their containers. */
  async allNetworks(): Promise<DockerNetwork[]> {
    return z.array(dockerNetworkSchema).parse(await this.#call("GET", "/networks"))
  }

  /** The subnets of all networks, of any driver. */
  async subnets(): Promise<string[]> {
    const networks = await this.allNetworks()
    return networks.flatMap(({ IPAM }) => IPAM.Config ?? []).flatMap(({ Subnet }) => Subnet ?? [])
  }

  /** One network with its containers. */
  async network(id: string): Promise<DockerNetwork> {
    return dockerNetworkSchema.parse(await this.#call("GET", `/networks/${encodeURIComponent(id)}`))
  }

  async createNetwork(creation: NetworkCreation, Driver: string = DRIVER): Promise<string> {
    const answer = await this.#call("POST", "/networks/create", { CheckDuplicate: true, Driver, ...creation })
    return z.object({ Id: z.string() }).parse(answer).Id
  }

  /** Creates a network that has only a name: Docker gives it no subnet and no device. */
  async createPlaceholderNetwork(Name: string, Labels: Labels): Promise<string> {
    const answer = await this.#call("POST", "/networks/create", {
      CheckDuplicate: true,
      ConfigOnly: true,
      Name,
      Labels,
    })
    return z.object({ Id: z.string() }).parse(answer).Id
  }

  async removeNetwork(id: string): Promise<void> {
    await this.#call("DELETE", `/networks/${encodeURIComponent(id)}`)
  }

  async connect(network: string, Container: string, EndpointConfig: object): Promise<void> {
    await this.#call("POST", `/networks/${encodeURIComponent(network)}/connect`, { Container, EndpointConfig })
  }

  async disconnect(network: string, Container: string): Promise<void> {
    await this.#call("POST", `/networks/${encodeURIComponent(network)}/disconnect`, { Container, Force: true })
  }

  /** Resolves when the engine serves its API, which is after it has started the containers of a boot. */
  async ping(): Promise<void> {
    await this.#call("GET", "/_ping")
  }

  async version(): Promise<{ Version: string; ApiVersion: string }> {
    return z.object({ Version: z.string(), ApiVersion: z.string() }).parse(await this.#call("GET", "/version"))
  }

  async info(): Promise<EngineInfo> {
    return infoSchema.parse(await this.#call("GET", "/info"))
  }

  /**
   * Lists the containers, including stopped containers. It does not wait for containers that are starting or stopping.
   */
  async containers(onlyId?: string): Promise<ListedContainer[]> {
    const filters = onlyId ? `&filters=${encodeURIComponent(JSON.stringify({ id: [onlyId] }))}` : ""
    return z.array(listedContainerSchema).parse(await this.#call("GET", `/containers/json?all=1${filters}`))
  }

  /** Lists the newest containers that do not run, newest first. A container that is starting is still among them. */
  async stoppedContainers(limit: number): Promise<ListedContainer[]> {
    const filters = encodeURIComponent(JSON.stringify({ status: STOPPED_STATES }))
    const path = `/containers/json?all=1&limit=${limit}&filters=${filters}`
    return z.array(listedContainerSchema).parse(await this.#call("GET", path))
  }

  async start(container: string): Promise<void> {
    await this.#call("POST", `/containers/${encodeURIComponent(container)}/start`)
  }

  /** Inspects a container. Docker delays the answer while the container is being started or stopped. */
  async container(reference: string): Promise<DockerContainer> {
    return containerSchema.parse(await this.#call("GET", `/containers/${encodeURIComponent(reference)}/json`))
  }

  /**
   * Resolves when no start or stop holds the container's lock: Docker then sends the headers of `wait`. An inspection
   * would make Docker 28 copy a requested MAC into the container's Config. `signal` must end the call.
   */
  async unlocked(id: string, signal: AbortSignal): Promise<void> {
    const path = `/containers/${id}/wait`
    const response = await this.#fetch(path, { method: "POST", signal })
    if (!response.ok) throw await refusal(response, `POST ${path}`)
  }

  /** Returns an image's labels, or null if Docker does not show the image. */
  async imageLabels(id: string): Promise<Labels | null> {
    try {
      return (
        z.object({ Config: configSchema }).parse(await this.#call("GET", `/images/${id}/json`)).Config?.Labels ?? {}
      )
    } catch (error) {
      if (asOvlError(error).code === "docker_refused") return null
      throw error
    }
  }

  /** Calls `onEvent` for the events in its filter until the connection ends. `onOpen` is called when it is open. */
  async events(onOpen: () => void, onEvent: (event: DockerEvent) => void, signal: AbortSignal): Promise<void> {
    const filters = encodeURIComponent(
      JSON.stringify({
        type: ["network", "container"],
        event: [
          "create",
          "destroy",
          "rename",
          "connect",
          "disconnect",
          "health_status",
          "kill",
          "start",
          "pause",
          "unpause",
        ],
      }),
    )
    this.#engineLost = new AbortController()
    const response = await this.#fetch(`/events?filters=${filters}`, {
      signal: AbortSignal.any([signal, this.#engineLost.signal]),
      // Open a new connection, because a kept-alive connection may lead to the socket's former owner.
      keepalive: false,
    })
    if (!response.ok || response.body === null) throw await refusal(response, "GET /events")
    this.hasEventStream = true
    try {
      onOpen()
      await readEvents(response.body, onEvent)
    } finally {
      this.hasEventStream = false
    }
  }

  async #call(method: string, path: string, body?: object): Promise<unknown> {
    const response = await this.#fetch(path, {
      method,
      signal: AbortSignal.timeout(CALL_TIMEOUT_MS),
      ...(body ? { body: JSON.stringify(body), headers: { "content-type": "application/json" } } : {}),
    })
    if (!response.ok) throw await refusal(response, `${method} ${path.split("?")[0]}`)
    return parseJsonOrNull(await response.text())
  }

  async #fetch(path: string, request: RequestInit): Promise<Response> {
    const failed = (why: string, cause?: unknown) =>
      new OvlError("docker_failed", `Docker at ${this.socket}: ${why}`, { cause })
    // Resolve the link first: connections are pooled by path, and the link may lead to another engine by now.
    const unix = tryOr(this.socket, () => realpathSync(this.socket))
    if (basename(unix) === PODMAN_SOCKET_NAME) throw this.#podmanFound()
    if (this.#activation.wouldStartService()) throw failed("not running, and ovl does not start it")
    // Bun would end a response that is idle for five minutes, as the event stream often is. Each caller has a signal.
    const options = { ...request, unix, timeout: false }
    const response = await fetch(`http://docker${path}`, options).catch((cause) => {
      throw failed(messageOf(cause), cause)
    })
    if (response.headers.has(PODMAN_HEADER)) throw this.#podmanFound()
    return response
  }

  #podmanFound(): OvlError {
    this.#engineLost.abort()
    return new OvlError("docker_is_podman", `${this.socket} is a socket of Podman, not of Docker`, {
      hint: "Podman gets the networks by `ovl install podman`",
    })
  }
}

async function readEvents(body: ReadableStream<Uint8Array>, onEvent: (event: DockerEvent) => void): Promise<void> {
  const decoder = new TextDecoder()
  let rest = ""
  for await (const chunk of body) {
    const lines = (rest + decoder.decode(chunk, { stream: true })).split("\n")
    rest = lines.pop()!.slice(0, EVENT_MAX_CHARS)
    for (const line of lines) {
      const event = parseJson(eventSchema, line)
      if (event) onEvent(event)
    }
  }
}

async function refusal(response: Response, call: string): Promise<OvlError> {
  const text = await response.text()
  const why = parseJson(z.object({ message: z.string() }), text)?.message ?? `status ${response.status}`
  return new OvlError("docker_refused", `Docker refused ${call}: ${why}`, {
    kind: response.status === 404 ? "not_found" : "conflict",
  })
}
