/**
 * Predicts what the daemons of a lab will configure in their kernels, for `--dry-run`. The topology is turned into the
 * catalog that the cluster would have; then the daemon's own pure functions plan the operations. Ids, and the MACs and
 * names derived from them, are placeholders.
 */
import { VNI_FIRST } from "../../base/limits.ts"
import { hostTable } from "../../kernel/firewall/host-table.ts"
import { restoreText } from "../../kernel/firewall/installed-rules.ts"
import { isMappable, mapName } from "../../kernel/firewall/port-map.ts"
import { wantedTables } from "../../kernel/firewall/rules.ts"
import { type Family, familyOf, subnetContains, parseIp, parseSubnet, bareIp } from "../../model/addresses/ip.ts"
import { Catalog } from "../../model/catalog.ts"
import { parseCidr, parseIpv4 } from "../../model/addresses/ipv4.ts"
import type { EndpointRecord } from "../../model/endpoint.ts"
import { type FirewallState, portsOfFamily } from "../../model/kernel/firewall.ts"
import { addressPools, allocate, type NetworkCursor, NEW_CURSOR } from "../../model/addresses/ipam.ts"
import { macOfAddress, macOfName } from "../../model/addresses/mac.ts"
import { DEFAULT_TENANT } from "../../model/names.ts"
import type { NetworkRecord } from "../../model/network.ts"
import type { NodeRecord } from "../../model/node.ts"
import type { HostFacts } from "../../model/kernel/observed.ts"
import { renderOperation } from "../../model/kernel/operation.ts"
import { parsePortMapping } from "../../model/port-mapping.ts"
import { nextDefaultSubnet, validateSubnets, withDefaultSubnet } from "../../model/addresses/network-subnets.ts"
import { desiredEgress, publishedPorts } from "../../overlay/desired-egress.ts"
import { desiredFirewall } from "../../overlay/desired-rules.ts"
import { desiredNetwork, localNetworkIds } from "../../overlay/desired-network.ts"
import { nextEgressAddress } from "../../overlay/egress-ipv4.ts"
import { planEgress } from "../../overlay/plan-egress.ts"
import { planNetwork } from "../../overlay/plan-network.ts"
import { isDefaultRoute, isWayOut, parseRoute, routerRoutes, routesOn } from "../../model/routes.ts"
import { tableCommands } from "../sites/router-table.ts"
import { assignAddresses } from "../cluster/addresses.ts"
import { routesAtStart } from "../cluster/steps.ts"
import { interfacesOf, type LabHost, type Topology } from "../topology.ts"
import { HOST_LINK } from "../underlay/desired.ts"
import { tunnelAddress } from "../../model/tunnel/addresses.ts"
import { networkSettings } from "../../model/network-settings.ts"
import { endpointNameOf, namespaceOf, ownName } from "../tenants.ts"

const EGRESS_BRIDGE_ADDRESS = "172.18.0.1/16"
const CREATED = "1970-01-01T00:00:00Z"

/** Commands by host, in the order in which its daemon would apply them. */
export function previewKernelCommands(topology: Topology): Map<string, string[]> {
  const catalog = catalogOf(topology)
  return new Map(topology.hosts.map((host) => [host.name, linesOf(topology, catalog, host)]))
}

function idOf(kind: string, name: string): string {
  return new Bun.CryptoHasher("sha256").update(`${kind} ${name}`).digest("hex")
}

function catalogOf(topology: Topology): Catalog {
  const catalog = new Catalog()
  const nodes = topology.hosts.map((host, at) => ({ ...nodeRecord(topology, host), tunnel: tunnelRecord(at + 1) }))
  const networks = networkRecords(topology)
  const endpoints = endpointRecords(topology, networks)
  catalog.apply({
    revision: 1,
    snapshot: true,
    changes: [
      ...nodes.map((value) => ({ type: "node" as const, id: value.id, value })),
      ...networks.map((value) => ({ type: "network" as const, id: value.id, value })),
      ...endpoints.map((value) => ({ type: "endpoint" as const, id: value.id, value })),
    ],
  })
  return catalog
}

/** Only the address appears in the preview, and only for secure networks. */
function tunnelRecord(number: number): NodeRecord["tunnel"] {
  return { address: tunnelAddress(number), publicKey: "", nextKey: null, instance: "", rotating: false }
}

function nodeRecord(topology: Topology, { name, address, role, mtu }: LabHost): NodeRecord {
  return {
    id: idOf("node", `${topology.name} ${name}`),
    name,
    address: bareIp(address),
    peerAddress: null,
    role,
    voter: role === "server",
    state: "member",
    version: "",
    underlayMtu: mtu,
    bootId: "",
    joined: CREATED,
  }
}

/** Assigns VNIs and subnets like the cluster, in the order of the file. */
function networkRecords(topology: Topology): NetworkRecord[] {
  const vnis = new Set(topology.networks.map((spec) => spec.vni))
  const requested = topology.networks.flatMap((spec) => validateSubnets(spec)?.subnets ?? [])
  const used = requested.filter(({ subnet }) => !subnet.includes(":")).map(({ subnet }) => parseCidr(subnet))
  const underlay = topology.hosts.map(({ address }) => parseIpv4(bareIp(address))!)
  let vni = VNI_FIRST
  let last: number | null = null
  return topology.networks.map((spec): NetworkRecord => {
    while (vnis.has(vni)) vni++
    let chosen = validateSubnets(spec)
    if (chosen === null) {
      const { subnet, number } = nextDefaultSubnet(last, used, underlay)
      last = number
      chosen = withDefaultSubnet(spec, subnet)
    }
    return {
      id: idOf("network", `${topology.name} ${spec.name}`),
      name: spec.name,
      tenant: DEFAULT_TENANT,
      vni: spec.vni ?? vni++,
      ...networkSettings(spec, chosen),
      secure: spec.secure ?? false,
      created: CREATED,
    }
  })
}

function endpointRecords(topology: Topology, networks: NetworkRecord[]): EndpointRecord[] {
  const addresses = new Addresses()
  const egressLast = new Map<string, string>()
  return assignAddresses(topology, [], []).flatMap((workload) => {
    const own = interfacesOf(workload).map(({ network: name, address, address6, mac }) => {
      const network = networks.find((each) => each.name === name)!
      const [ip, ip6] = addresses.choose(network, [address, address6])
      return { network, ip, ip6, mac }
    })
    const joined = own.map(({ network }) => network)
    const given = routesAtStart(workload).map(parseRoute)
    const wayOut = given.some(isDefaultRoute) ? undefined : own.find(isWayOut)
    return own.map((each, at): EndpointRecord => {
      const { network, ip, ip6, mac } = each
      const id = idOf("endpoint", `${topology.name} ${workload.name} ${network.name}`)
      const byRouter = each === wayOut ? routerRoutes(each) : []
      const isExit = each === wayOut && byRouter.length === 0
      const egressIp = isExit ? nextEgressOf(egressLast, workload.host) : null
      return {
        id,
        networkId: network.id,
        nodeId: idOf("node", `${topology.name} ${workload.host}`),
        workload: workload.name,
        name: endpointNameOf(workload, network.name, at === 0),
        ip: ip === undefined ? null : `${ip}/${prefixOf(network, ip)}`,
        ip6: ip6 === undefined ? null : `${ip6}/${prefixOf(network, ip6)}`,
        mac:
          mac ??
          (ip === undefined
            ? macOfName(ownName(workload), ownName({ ...workload, name: network.name }))
            : macOfAddress(ip)),
        ifname: `eth${at}`,
        netns: namespaceOf(workload),
        netnsId: null,
        origin: "run",
        egress:
          egressIp === null
            ? null
            : { ifname: `eth${own.length}`, ip: egressIp, gateway: bareIp(EGRESS_BRIDGE_ADDRESS) },
        routes: [...routesOn(network, joined, given), ...byRouter],
        ports: isExit ? workload.publish.map(parsePortMapping) : [],
        state: "up",
        created: CREATED,
      }
    })
  })
}

function nextEgressOf(last: Map<string, string>, host: string): string {
  const address = nextEgressAddress(EGRESS_BRIDGE_ADDRESS, last.get(host) ?? null, new Set())
  last.set(host, address)
  return address
}

function prefixOf({ subnets }: NetworkRecord, ip: string): number {
  const own = subnets.map(({ subnet }) => parseSubnet(subnet)).find((subnet) => subnetContains(subnet, parseIp(ip)!))
  return own?.prefix ?? 0
}

/** Allocates the addresses that the topology leaves to the cluster. */
class Addresses {
  readonly #cursors = new Map<string, NetworkCursor>()

  /** Returns one address per family of the network: the requested one, or the next free one. */
  choose(network: NetworkRecord, requested: readonly (string | null)[]): string[] {
    const families = new Set(network.subnets.map(({ subnet }) => familyOf(subnet)))
    return [...families].map((family) => {
      return (
        requested.find((address) => address !== null && familyOf(address) === family) ?? this.#next(network, family)
      )
    })
  }

  /** Only in a subnet that the cluster chooses, where no address is requested. */
  #next(network: NetworkRecord, family: Family): string {
    const ofFamily = addressPools(network).filter(({ subnet }) => subnet.family === family)
    const found = allocate(ofFamily, this.#cursors.get(network.id) ?? NEW_CURSOR, () => false)
    this.#cursors.set(network.id, found.cursors)
    return found.address
  }
}

function linesOf(topology: Topology, catalog: Catalog, host: LabHost): string[] {
  const view = { nodeId: idOf("node", `${topology.name} ${host.name}`) }
  const facts = factsOf(topology, host)
  const egress = desiredEgress(catalog, view, EGRESS_BRIDGE_ADDRESS, facts)
  const ids = [...localNetworkIds(catalog, view)]
  const firewall = desiredFirewall(catalog, ids.length > 0, egress, facts, publishedPorts(catalog, view.nodeId))
  const workloads = topology.workloads.filter((workload) => workload.host === host.name)
  return [
    ...iptablesLines(restoreText(wantedTables(firewall, 4, false, true))),
    ...nftLines(firewall),
    ...workloads.flatMap(({ name }) => [`ip netns add ovl-${name}`, `ip -n ovl-${name} link set lo up`]),
    ...ids.flatMap((id) => planNetwork(desiredNetwork(catalog, view, id), null)).map(renderOperation),
    ...planEgress(egress, null, facts).map(renderOperation),
  ]
}

function factsOf(topology: Topology, { address, mtu }: LabHost): HostFacts {
  const via = bareIp(topology.outside.underlay)
  return {
    links: [{ name: HOST_LINK, mtu, up: true }],
    addresses: [{ device: HOST_LINK, address }],
    routes: [{ dst: "default", via, device: HOST_LINK }],
    forwarding: false,
    forwardingDevices: [],
    switchedDevices: [],
  }
}

/** The table `inet ovl`, with an element for each published port. */
function nftLines(firewall: FirewallState): string[] {
  if (firewall.egress === null) return []
  const ports = portsOfFamily(firewall.egress.published.filter(isMappable), 4)
  const elements = ports.flatMap(({ address, protocol, hostPort, to, port, count }) =>
    Array.from({ length: count }, (_, at) => {
      const key = [...(address === null ? [] : [address]), protocol, hostPort + at].join(" . ")
      return `'add element inet ovl ${mapName(4, address !== null)} { ${key} : ${to} . ${port + at} }'`
    }),
  )
  return [...tableCommands(hostTable(firewall, true)), ...elements].map((words) => `nft ${words}`)
}

/** Converts the input of `iptables-restore` to `iptables` commands. */
function iptablesLines(text: string): string[] {
  let table = "filter"
  return text.split("\n").flatMap((line) => {
    if (line.startsWith("*")) table = line.slice(1)
    else if (line.startsWith(":")) return [`iptables -t ${table} -N ${line.slice(1).split(" ")[0]}`]
    else if (line.startsWith("-")) return [`iptables -t ${table} ${line}`]
    return []
  })
}
