/**
 * Names for Podman's containers that are on a bridge network too. Podman lists the name servers of all networks in
 * resolv.conf, in no fixed order, and the first NXDOMAIN ends a look-up. A listener in the container therefore takes
 * the queries for all of them, and passes each to the server that has the name.
 */
import { existsSync, type FSWatcher, watch } from "node:fs"
import { dirname } from "node:path"
import type { AgentContext } from "../../agent/components.ts"
import type { NameServers } from "../../agent/dns/name-servers.ts"
import { aligned, Timer } from "../../base/clock.ts"
import { tryOr } from "../../base/errors.ts"
import { reversedAddress, withoutPodmanDomain } from "../../dns/workload-names.ts"
import type { ChangeBatch } from "../../model/catalog.ts"
import { endpointsOfKind } from "../../model/endpoint-kind.ts"
import { gatewaysOf, type NetworkRecord } from "../../model/network.ts"
import type { Problem } from "../../model/node.ts"
import { ContainerListeners, type ContainerQuery, LISTENER_HINT } from "../containers/names/container-listeners.ts"
import type { DnsRedirects } from "../containers/names/dns-redirects.ts"
import { AARDVARK_DIRECTORY, type BridgeNetwork, readBridgeNetworks } from "./aardvark-files.ts"

const PROGRAM = "podman"
/** netavark writes a file in several steps, after the calls of plugins and before the container starts. */
const SETTLE_MS = 2
/** Makes up for a directory that could not be watched. */
const REREAD_INTERVAL_MS = 5_000

interface Options extends Pick<AgentContext, "nodeId" | "catalog" | "clock"> {
  names: Pick<NameServers, "answerIfKnown" | "catchingUp">
  dnsRedirects: Pick<DnsRedirects, "toListener">
}

interface MixedContainer {
  networks: NetworkRecord[]
  bridges: BridgeNetwork[]
  /** All that it has had: a file that is being rewritten must not end the redirect. */
  servers: string[]
}

/** The address that Podman gets as the network's name server; none without a gateway. */
export function nameServersOf(network: NetworkRecord): string[] {
  return gatewaysOf(network).slice(0, 1)
}

export class MixedNetworks {
  readonly #o: Options
  readonly #listeners: ContainerListeners
  readonly #soon: Timer
  readonly #later: Timer
  #watchers = new Map<string, FSWatcher>()
  /** By the path of the namespace. */
  #containers = new Map<string, MixedContainer>()

  constructor(options: Options) {
    const { clock, dnsRedirects } = options
    this.#o = options
    this.#listeners = new ContainerListeners({
      dnsRedirects,
      isReady: () => true,
      resolve: (each) => this.#resolve(each),
    })
    this.#soon = new Timer(clock, () => this.#update())
    this.#later = new Timer(clock, () => this.#update())
  }

  start(): void {
    this.#update()
  }

  applyBatch({ snapshot, changes }: ChangeBatch): void {
    const matters = changes.some((change) => {
      if (change.type !== "endpoint") return false
      if (change.value === null) return this.#containers.size > 0
      return change.value.nodeId === this.#o.nodeId && change.value.owner?.program === PROGRAM
    })
    if (snapshot || matters) this.#soon.setUnlessPending(0)
  }

  problems(): Problem[] {
    const failures = this.#listeners.failures()
    if (failures.length === 0) return []
    const message = `${failures.length} of Podman's containers cannot resolve the names of all their networks: ${failures[0]}`
    return [{ code: "container_names_failed", message, hint: LISTENER_HINT, level: "warning" }]
  }

  close(): void {
    this.#soon.close()
    this.#later.close()
    this.#watch([])
    this.#listeners.close()
  }

  #update(): void {
    const { catalog, nodeId } = this.#o
    const all = endpointsOfKind(catalog.endpointsOfNode(nodeId), "container")
    const endpoints = all.filter(({ owner, netns }) => owner.program === PROGRAM && netns !== null)
    const isUsed = endpoints.length > 0
    // The directory appears with the first container on a bridge network.
    this.#watch(isUsed ? [dirname(AARDVARK_DIRECTORY), AARDVARK_DIRECTORY].filter((path) => existsSync(path)) : [])
    if (isUsed) this.#later.set(aligned(this.#o.clock, REREAD_INTERVAL_MS))
    const bridgeNetworks = isUsed ? readBridgeNetworks() : []
    const containers = new Map<string, MixedContainer>()
    for (const [netns, own] of Map.groupBy(endpoints, (each) => each.netns!)) {
      const bridges = bridgeNetworks.filter(({ containerIds }) => containerIds.has(own[0]!.owner.id))
      const former = this.#containers.get(netns)?.servers ?? []
      if (bridges.length === 0 && former.length === 0) continue
      const networks = own.flatMap(({ networkId }) => catalog.networks.get(networkId) ?? [])
      const servers = new Set([
        ...former,
        ...networks.flatMap(nameServersOf),
        ...bridges.flatMap((each) => each.servers),
      ])
      containers.set(netns, { networks, bridges, servers: [...servers].sort() })
    }
    this.#containers = containers
    this.#listeners.update(new Map(containers.entries().map(([netns, { servers }]) => [netns, servers])), true)
  }

  #watch(paths: readonly string[]): void {
    for (const [path, watcher] of this.#watchers) {
      if (paths.includes(path)) continue
      watcher.close()
      this.#watchers.delete(path)
    }
    const changed = () => this.#soon.setUnlessPending(SETTLE_MS)
    for (const path of paths.filter((each) => !this.#watchers.has(each)))
      tryOr(undefined, () => void this.#watchers.set(path, watch(path, changed).on("error", changed)))
  }

  /** A name on a bridge network wins: it is this host's, and the cluster's may be another project's. */
  async #resolve({ netns, query, transport, relay }: ContainerQuery): Promise<Uint8Array | null> {
    await this.#o.names.catchingUp
    const { networks = [], bridges = [] } = this.#containers.get(netns) ?? {}
    const name = withoutPodmanDomain(query?.name ?? "")
    const owner = bridges.find(({ names }) => names.has(name))
    if (owner) return relay(owner.servers[0]!)
    const ids = networks.map(({ id }) => id)
    const known = query && this.#o.names.answerIfKnown(ids, { ...query, name }, transport)
    if (known) return known
    // aardvark-dns forwards to the servers of `--dns`, and has the reverse names of its networks.
    const forwarder = bridges.find(({ internal }) => !internal || reversedAddress(name) !== null)
    const server = forwarder?.servers[0] ?? networks.flatMap(nameServersOf)[0]
    return server === undefined ? null : relay(server)
  }
}
