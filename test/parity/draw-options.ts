/** Draws the networking options of `docker network create`, `docker run` and `docker network connect`. */
import type { SeededRandom } from "../support/seeded-random.ts"
import { type Container, hasProcess, type Inventory, type Network, userNetworks } from "./inventory.ts"
import { HOST_PORTS, PORTS } from "./probes.ts"
import { CHOSEN_MAC } from "./roles.ts"
import { PORT_RANGE } from "./shown.ts"
import { SECOND_RESOLVER } from "./side.ts"
import { ALIASES, DISABLE_IPV6, HOSTNAMES, LINK_ALIAS, MTU_OPTION, SMALL_MTU } from "./words.ts"

const HOST_ADDRESS = "192.168.1.51"
const STATIC_HOSTS = [200, 201, 202]
const MACS = [10, 11, 12, 13, 14, 15, 16, 17].map((last) => `${CHOSEN_MAC}:${last}`)

export interface DrawContext {
  random: SeededRandom
  /** The first number of the engine's version. */
  version: number
  /** The uplink is narrow, so a bridge network needs the MTU option. */
  isNarrow: boolean
  /** What the host with bridge networks has. */
  inventory: Inventory
}

/** Collects options, each with a probability. */
class Options {
  readonly words: string[] = []

  constructor(private readonly random: SeededRandom) {}

  /** Adds one of the choices, if there is any. Returns whether it did. */
  maybe(probability: number, ...choices: string[]): boolean {
    if (choices.length === 0 || !this.random.happens(probability)) return false
    this.words.push(this.random.pick(choices))
    return true
  }
}

/** The experimental ip6tables of old engines drop the neighbour discovery of an internal bridge network. */
export function mayBeInternal(hasIpv6: boolean | undefined, version: number): boolean {
  return !hasIpv6 || version >= 27
}

/** `number` is that of the network's subnets. */
export function networkOptions({ random, version, isNarrow }: DrawContext, number: number): string[] {
  const options = new Options(random)
  if (options.maybe(0.6, `--subnet=10.71.${number}.0/24`)) {
    options.maybe(0.2, `--gateway=10.71.${number}.254`)
    options.maybe(0.2, `--ip-range=10.71.${number}.64/27`)
  }
  const hasIpv6 = options.maybe(0.3, "--ipv6")
  if (hasIpv6) options.maybe(version < 27 ? 1 : 0.6, `--subnet=fd00:71:${number}::/64`)
  if (mayBeInternal(hasIpv6, version)) options.maybe(0.2, "--internal")
  options.maybe(isNarrow ? 1 : 0.2, `--opt=${MTU_OPTION}=${SMALL_MTU}`)
  options.maybe(0.1, "--opt=com.docker.network.container_iface_prefix=net")
  options.maybe(0.1, "--opt=com.docker.network.bridge.enable_icc=true")
  options.maybe(0.15, "--label=team=blue")
  options.maybe(0.15, "--attachable")
  return options.words
}

/**
 * A container with a restart policy asks for no port or address of another: Docker would start both at once, and chance
 * would decide. Any other container may, and must then be refused while the other runs.
 */
export function runOptions(context: DrawContext, networks: readonly Network[]): string[] {
  const { random, version, inventory } = context
  const options = new Options(random)
  const policies = ["always", "always", "unless-stopped", "on-failure"]
  const mayCollide = !options.maybe(0.55, ...policies.map((policy) => `--restart=${policy}`))
  const [first, second] = random.sample(networks, version >= 25 && random.happens(0.3) ? 2 : 1)
  if (second) {
    for (const each of [first!, second]) {
      const own = attachmentOptions(context, each, mayCollide).map((option) => `,${option.slice(2)}`)
      options.words.push(`--network=name=${each.Name}${own.join("")}`)
    }
  } else {
    const own = attachmentOptions(context, first!, mayCollide)
    options.words.push(`--network=${first!.Name}`, ...own.map((option) => option.replace("--alias", "--network-alias")))
    options.maybe(0.15, ...unused(inventory, MACS).map((mac) => `--mac-address=${mac}`))
    options.maybe(0.15, ...linksTo(inventory))
  }
  const free = mayCollide && random.happens(0.4) ? HOST_PORTS : unusedPorts(inventory)
  for (const port of random.sample(free, 2))
    options.maybe(0.45, ...publishOptions(port, random.pick(Object.values(PORTS))))
  options.maybe(0.15, `--publish=${PORTS.any}`, `--publish=${PORT_RANGE.first}-${PORT_RANGE.last}:${PORTS.ipv4}`)
  if (
    options.maybe(0.25, `--expose=${PORTS.any}`, `--expose=${PORTS.any}-${PORTS.hostname}`, `--expose=${PORTS.any}/udp`)
  )
    options.maybe(0.6, "--publish-all")
  if (options.maybe(0.3, ...HOSTNAMES.map((name) => `--hostname=${name}`)))
    options.maybe(0.2, "--domainname=example.test")
  options.maybe(0.3, "--add-host=host.docker.internal:host-gateway")
  options.maybe(0.1, "--add-host=db:203.0.113.9")
  options.maybe(0.15, `--dns=${SECOND_RESOLVER}`)
  options.maybe(0.1, "--dns-search=example.test")
  options.maybe(0.1, "--dns-option=ndots:2")
  options.maybe(0.05, `--sysctl=${DISABLE_IPV6}=1`, "--sysctl=net.ipv4.conf.all.rp_filter=1")
  return options.words
}

export function connectOptions(context: DrawContext, network: Network): string[] {
  const options = new Options(context.random)
  if (network.Name !== "bridge") options.maybe(0.15, ...linksTo(context.inventory))
  return [...attachmentOptions(context, network, false), ...options.words]
}

function attachmentOptions(
  { random, version, inventory }: DrawContext,
  network: Network,
  mayCollide: boolean,
): string[] {
  const options = new Options(random)
  if (!userNetworks(inventory).includes(network)) return []
  for (const alias of random.sample(ALIASES, 2)) options.maybe(0.3, `--alias=${alias}`)
  for (const { Subnet } of network.IPAM.Config ?? []) {
    // Docker takes an address only from a subnet that the user has named.
    if (!/^10\.71\.\d\.|^fd00:71:\d:/.test(Subnet)) continue
    const addresses = STATIC_HOSTS.map((host) => Subnet.replace(/0\/24$|\/64$/, String(host)))
    const option = Subnet.includes(":") ? "--ip6" : "--ip"
    options.maybe(0.35, ...(mayCollide ? addresses : unused(inventory, addresses)).map((each) => `${option}=${each}`))
  }
  if (version >= 28) options.maybe(0.1, "--gw-priority=1", "--gw-priority=-1")
  return options.words
}

function publishOptions(port: number, target: number): string[] {
  return [
    `--publish=${port}:${target}`,
    `--publish=${port}:${target}`,
    `--publish=${port}:${PORTS.any}/udp`,
    `--publish=0.0.0.0:${port}:${target}`,
    `--publish=127.0.0.1:${port}:${target}`,
    `--publish=${HOST_ADDRESS}:${port}:${target}`,
    `--publish=[::]:${port}:${target}`,
  ]
}

function linksTo({ containers }: Inventory): string[] {
  return containers.filter(hasProcess).map(({ Name }) => `--link=${Name}:${LINK_ALIAS}`)
}

/** The addresses or MACs that no container has or asks for. */
function unused({ containers }: Inventory, candidates: readonly string[]): string[] {
  const settings = JSON.stringify(containers)
  return candidates.filter((each) => !settings.includes(`"${each}"`))
}

function unusedPorts({ containers }: Inventory): number[] {
  const portsOf = ({ HostConfig }: Container) =>
    Object.values(HostConfig.PortBindings ?? {}).flatMap((each) => each ?? [])
  const taken = containers.flatMap(portsOf).map(({ HostPort }) => Number(HostPort))
  return HOST_PORTS.filter((port) => !taken.includes(port))
}
