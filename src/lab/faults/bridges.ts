/**
 * Finds the bridges of a lab and the ports of its hosts and workloads. It asks no daemon, so that faults can be
 * set and ended while a daemon is down or the cluster has no leader.
 */
import { basename, join } from "node:path"
import * as z from "zod"
import { parseJson } from "../../base/json.ts"
import { allowsSpoofing } from "../../kernel/anti-spoof/table.ts"
import { readTextIfExists } from "../../linux/files/atomic-files.ts"
import { close } from "../../linux/libc.ts"
import { isMountPoint } from "../../linux/files/mounts.ts"
import { isNamespace, listNamespaces, tryOpenNamespace } from "../../linux/namespaces.ts"
import { hiddenNamespace, isHiddenName, markedId, NETNS_DIRECTORY, VXLAN_NAME } from "../../model/kernel/dataplane.ts"
import { qualifiedName } from "../../model/tenants/tenant.ts"
import { WORKLOAD_NETNS_PREFIX } from "../../model/workloads/workload-name.ts"
import { type Link, link, NetlinkSocket } from "../../netlink/index.ts"
import { withHost } from "../host/enter.ts"
import { listHosts } from "../host/namespaces.ts"
import { HOST_RUN_DIR, type LabPaths, SWITCH_NAMESPACE } from "../paths.ts"
import { ROUTER_PORT_PREFIX, SITE_BRIDGE_PREFIX, type SiteOfHost } from "../sites/site.ts"
import type { NetworksByWorkload } from "./ends.ts"

/** A bridge of a lab: the switch that connects its hosts, or the bridge of an overlay network on one host. */
export interface Bridge {
  /** The host that has the bridge, or SWITCH_NAMESPACE for the switch. */
  host: string
  /** The name of the bridge's namespace, which is the same on every host of a network. */
  namespace: string
  /** The lab's name of the bridge's network, or the namespace's name if no workload of `ovl run` is on the network. */
  network: string
  /** The path at which this process can open the bridge's namespace. */
  netns: string
  links: Link[]
  ports: Port[]
  allowsSpoofing: boolean
}

export interface Port {
  device: string
  mtu: number
  /** The host or workload behind the port; null for a container or a guest. */
  end: string | null
  /** The MAC address of the workload's interface; null if the port leads to no workload. */
  mac: string | null
  /** The site whose bridge has the port. It is set only for ports of the switch. */
  site?: string
}

interface Namespace {
  host: string
  name: string
  netns: string
}

/** The bridges of a lab. The namespaces of networks and workloads stay open until this object is disposed. */
export class LabBridges {
  readonly #descriptors: number[] = []
  /** The networks that workloads are on, by the name of each network's namespace. */
  readonly networks = new Map<string, { id: string; name: string }>()
  /** The switch that connects the lab's hosts; null if the lab has none yet. */
  readonly switch: Bridge | null
  readonly overlays: Bridge[]
  /** Paths of the namespaces of all hosts and workloads. */
  readonly endNamespaces: string[]

  constructor(paths: LabPaths) {
    const hosts = listHosts(paths).filter((host) => isMountPoint(paths.namespaceFile(host, "mnt")))
    const namespaces = hosts.flatMap((host) => this.#open(paths, host))
    const workloads = namespaces.filter(({ name }) => name.startsWith(WORKLOAD_NETNS_PREFIX))
    const interfaces = new Map(workloads.flatMap(interfacesOf))
    this.switch = switchOf(paths)
    this.overlays = namespaces
      .filter(({ name }) => isHiddenName(name))
      .map((each) => overlayOf(each, this.networks.get(each.name)?.name ?? each.name, interfaces))
    const hostNamespaces = hosts.map((host) => paths.namespaceFile(host, "net"))
    this.endNamespaces = [...hostNamespaces, ...workloads.map(({ netns }) => netns)]
  }

  get all(): Bridge[] {
    return this.switch === null ? this.overlays : [this.switch, ...this.overlays]
  }

  get sites(): SiteOfHost {
    return new Map(this.switch?.ports.flatMap(({ end, site }) => (site ? [[end!, site] as const] : [])))
  }

  get networksByWorkload(): NetworksByWorkload {
    const networks = new Map<string, string[]>()
    for (const { network, ports } of this.overlays)
      for (const { end } of ports) if (end) networks.getOrInsert(end, []).push(network)
    return networks
  }

  #open(paths: LabPaths, host: string): Namespace[] {
    return withHost(paths, host, ["mnt"], () =>
      listNamespaces(NETNS_DIRECTORY).flatMap(({ name, path }) => {
        const fd = tryOpenNamespace(path)
        if (fd === null) return []
        this.#descriptors.push(fd)
        if (name.startsWith(WORKLOAD_NETNS_PREFIX))
          for (const network of networksOf(name)) this.networks.set(basename(hiddenNamespace(network.id)), network)
        return { host, name, netns: `/proc/self/fd/${fd}` }
      }),
    )
  }

  [Symbol.dispose](): void {
    for (const fd of this.#descriptors) close(fd)
  }
}

const workloadRecordSchema = z.object({
  tenant: z.string().optional(),
  networks: z.array(z.object({ id: z.string(), name: z.string() })),
})

/**
 * Reads a workload's networks from its record, which agent/workload/record.ts writes: the kernel has only their ids.
 * Call it on the workload's host.
 */
function networksOf(namespace: string): { id: string; name: string }[] {
  const folder = namespace.slice(WORKLOAD_NETNS_PREFIX.length).replace(/\.log$/, "$&+")
  const text = readTextIfExists(join(HOST_RUN_DIR, "workloads", folder, "workload.json"))
  const { tenant, networks = [] } = parseJson(workloadRecordSchema, text) ?? {}
  return networks.map(({ id, name }) => ({ id, name: qualifiedName({ name, tenant }) }))
}

function linksOf(netns: string): Link[] {
  using socket = NetlinkSocket.open({ namespace: netns })
  return link.list(socket)
}

function switchOf(paths: LabPaths): Bridge | null {
  const netns = paths.namespaceFile(SWITCH_NAMESPACE, "net")
  if (!isNamespace(netns)) return null
  const links = linksOf(netns)
  const cables = links.filter(({ master }) => master !== null)
  const ports = cables.map(({ name, mtu, master }) => {
    const site = links.find(({ index }) => index === master)?.name.split(SITE_BRIDGE_PREFIX)[1]
    return { device: name, mtu, end: name.replace(ROUTER_PORT_PREFIX, ""), mac: null, site }
  })
  return {
    host: SWITCH_NAMESPACE,
    namespace: SWITCH_NAMESPACE,
    network: SWITCH_NAMESPACE,
    netns,
    links,
    ports,
    allowsSpoofing: true,
  }
}

type WorkloadInterface = Pick<Port, "end" | "mac">

/**
 * Returns a workload's interfaces, keyed by endpoint id and peer ifindex. The id is in the alias of both ends of a veth
 * pair, but is not unique, because an egress interface has it too.
 */
function interfacesOf({ name, netns }: Namespace): [string, WorkloadInterface][] {
  const end = name.slice(WORKLOAD_NETNS_PREFIX.length).replace("@", ".")
  return linksOf(netns).flatMap(({ alias, mac, link: peer }) => {
    const id = markedId(alias)
    return id === null ? [] : [[`${id} ${peer}`, { end, mac }]]
  })
}

function overlayOf(
  { host, name, netns }: Namespace,
  network: string,
  interfaces: Map<string, WorkloadInterface>,
): Bridge {
  const links = linksOf(netns)
  const ports = links
    .filter(({ master, name: device }) => master !== null && device !== VXLAN_NAME)
    .map(({ name: device, mtu, alias, index }) => {
      return { device, mtu, end: null, mac: null, ...interfaces.get(`${markedId(alias)} ${index}`) }
    })
  return { host, namespace: name, network, netns, links, ports, allowsSpoofing: allowsSpoofing(netns) }
}
