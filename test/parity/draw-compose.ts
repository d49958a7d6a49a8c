/** Draws a Compose file. Its ports, subnets and MACs are apart from those of `docker run`. */
import type { SeededRandom } from "../support/seeded-random.ts"
import { mayBeInternal } from "./draw-options.ts"
import { COMPOSE_PORTS, PORTS } from "./probes.ts"
import { CHOSEN_MAC } from "./roles.ts"
import { SECOND_RESOLVER } from "./side.ts"
import { ALIASES, HOSTNAMES, LINK_ALIAS, MTU_OPTION, PROJECT, SERVICES, SMALL_MTU } from "./words.ts"

export interface ComposeFile {
  name: string
  networks: Record<string, ComposeNetwork>
  services: Record<string, Record<string, unknown>>
}

interface ComposeNetwork {
  external?: true
  driver?: "ovl"
  ipam?: { driver: "ovl"; config?: { subnet: string }[] }
  internal?: true
  enable_ipv6?: true
  driver_opts?: Record<string, string>
}

export interface ComposeContext {
  random: SeededRandom
  version: number
  isNarrow: boolean
}

/** With any of these keys, a service cannot have replicas. */
const SINGLE = /"(container_name|ipv4_address|ipv6_address|mac_address|published|network_mode)"/

/** `external` names a network of `docker network create` that the file may use. */
export function drawComposeFile(context: ComposeContext, external: string | undefined): ComposeFile {
  const { random } = context
  const file: ComposeFile = { name: PROJECT, networks: { default: drawNetwork(context, 10) }, services: {} }
  if (random.happens(0.5)) file.networks.inner = drawNetwork(context, 11)
  if (external !== undefined && random.happens(0.5)) file.networks[external] = { external: true }
  for (const name of SERVICES.slice(0, random.whole(2, 3))) file.services[name] = drawService(context, file, name)
  return file
}

/** The file with one service, or now and then one network, drawn again. */
export function editComposeFile(context: ComposeContext, file: ComposeFile): ComposeFile {
  const edited = structuredClone(file)
  const name = context.random.pick(Object.keys(file.services))
  const network = edited.networks.default!
  if (mayBeInternal(network.enable_ipv6, context.version) && context.random.happens(0.25)) {
    network.internal = network.internal ? undefined : true
  } else edited.services[name] = drawService(context, file, name)
  return edited
}

export function scalableServices({ services }: ComposeFile): string[] {
  const isShared = (name: string) => JSON.stringify(services).includes(`"service:${name}"`)
  return Object.keys(services).filter((name) => !SINGLE.test(JSON.stringify(services[name])) && !isShared(name))
}

function drawNetwork({ random, version, isNarrow }: ComposeContext, number: number): ComposeNetwork {
  const network: ComposeNetwork = { driver: "ovl", ipam: { driver: "ovl" } }
  const config = random.happens(0.4) ? [{ subnet: `10.71.${number}.0/24` }] : []
  if (random.happens(0.25)) network.enable_ipv6 = true
  if (network.enable_ipv6 && (version < 27 || random.happens(0.5))) config.push({ subnet: `fd00:71:${number}::/64` })
  if (config.length > 0) network.ipam!.config = config
  if (mayBeInternal(network.enable_ipv6, version) && random.happens(number === 10 ? 0.1 : 0.5)) network.internal = true
  if (isNarrow || random.happens(0.2)) network.driver_opts = { [MTU_OPTION]: String(SMALL_MTU) }
  return network
}

function drawService(context: ComposeContext, file: ComposeFile, name: string): Record<string, unknown> {
  const { random } = context
  const number = SERVICES.indexOf(name)
  const service: Record<string, unknown> = {
    image: "busybox",
    pull_policy: "never",
    command: ["sleep", "3600"],
    stop_signal: "KILL",
  }
  const maybe = (probability: number, key: string, value: unknown) => {
    if (random.happens(probability)) service[key] = value
  }
  if (number === 2 && random.happens(0.4)) return { ...service, network_mode: `service:${SERVICES[0]}` }
  const all = Object.keys(file.networks)
  const networks = random.sample(all, random.whole(1, all.length))
  service.networks = Object.fromEntries(
    networks.map((each, at) => [each, drawAttachment(context, file.networks[each]!, number * 3 + at)]),
  )
  const target = random.pick(Object.values(PORTS))
  const published = { target, published: String(COMPOSE_PORTS[number]) }
  maybe(0.6, "ports", [random.pick([published, published, { ...published, host_ip: "127.0.0.1" }, String(target)])])
  maybe(0.2, "expose", [String(PORTS.any)])
  maybe(0.5, "restart", random.pick(["always", "unless-stopped", "on-failure"]))
  maybe(0.2, "hostname", random.pick(HOSTNAMES))
  maybe(0.15, "container_name", `${name}-of-${PROJECT}`)
  maybe(0.2, "extra_hosts", ["host.docker.internal:host-gateway"])
  maybe(0.15, "dns", [SECOND_RESOLVER])
  maybe(0.1, "dns_search", ["example.test"])
  if (number > 0) maybe(0.25, "links", [`${SERVICES[0]}:${LINK_ALIAS}`])
  return service
}

/** `number` is unique in the file. */
function drawAttachment({ random, version }: ComposeContext, network: ComposeNetwork, number: number) {
  const attachment: Record<string, unknown> = {}
  if (random.happens(0.35)) attachment.aliases = [random.pick(ALIASES)]
  if (random.happens(0.15)) attachment.priority = random.whole(1, 100)
  if (version >= 25 && random.happens(0.15)) attachment.mac_address = `${CHOSEN_MAC}:${20 + number}`
  for (const { subnet } of network.ipam?.config ?? []) {
    if (!random.happens(0.4)) continue
    if (subnet.includes(":")) attachment.ipv6_address = subnet.replace("/64", String(200 + number))
    else attachment.ipv4_address = subnet.replace("0/24", String(200 + number))
  }
  return attachment
}
