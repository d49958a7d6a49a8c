/**
 * Every network option of Docker, Compose, Podman and CNI, and what ovl does with it. The checks of `option-checks.ts`
 * and docs/reference/container-options.md follow from it. An option is refused only if ignoring it would expose traffic
 * or give a wrong address or route, or if no release has accepted it.
 */
import { canonicalIp, parseIp, parseSubnet, subnetContains } from "../../../model/addresses/ip.ts"
import { hasFamily } from "../../../model/addresses/network-subnets.ts"
import { LINK_LOCAL_ADDRESSES_MAX } from "../../../model/endpoints/endpoint.ts"
import type { NetworkSpec } from "../../../model/networks/network.ts"
import { SETTINGS } from "../../../model/networks/setting-table.ts"

export type NetworkSettings = Pick<NetworkSpec, "internal" | "allowSpoof" | "multicast" | "mtu"> & {
  subnets?: readonly { subnet: string; gateway?: string | null }[]
}

/** A case in which an option asks for what ovl does anyway, and so is neither refused nor warned about. */
interface Exception {
  text: string
  applies: (value: string, network: NetworkSettings) => boolean
}

export interface OptionRow {
  /** The option's names. A name that ends in `*` matches all names with that prefix. The first matching row counts. */
  names: readonly string[]
  /** The key in a Compose file. */
  compose?: string
  handling: "honoured" | "warning" | "refused"
  /** What ovl does with the option. The text becomes part of a message, so it has no full stop. */
  text: string
  unless?: readonly Exception[]
}

type Details = Pick<OptionRow, "compose" | "unless">
const row =
  (handling: OptionRow["handling"]) =>
  (names: string | readonly string[], text: string, details: Details = {}): OptionRow => ({
    names: [names].flat(),
    handling,
    text,
    ...details,
  })
const honoured = row("honoured")
const warning = row("warning")
const refused = row("refused")

const is = (text: string, pattern: RegExp): Exception => ({ text: `it is ${text}`, applies: (v) => pattern.test(v) })
/** The spellings of true, and below of false, follow Go's strconv.ParseBool. */
const TRUE = is("true", /^(1|t|true)$/i)
const FALSE = is("false", /^(0|f|false)$/i)
const EMPTY = is("empty", /^$/)
const NAT = is("`nat`", /^(nat)?$/)
const INTERNAL: Exception = { text: "the network is internal", applies: (_, { internal }) => internal === true }
const usesFamily = ({ subnets }: NetworkSettings, family: 4 | 6) =>
  subnets?.length ? hasFamily(subnets, family) : family === 4
const lacks = (family: 4 | 6): Exception => ({
  text: `the network has no IPv${family}`,
  applies: (_, network) => !usesFamily(network, family),
})
const matchesSubnets = (family: 4 | 6): Exception => ({
  text: "it agrees with the subnets",
  applies: (value, network) => TRUE.applies(value, network) === usesFamily(network, family),
})
const MULTICAST: Exception = { text: "the network has `multicast`", applies: (_, each) => !!each.multicast }
const ALLOWS_SPOOF: Exception = { text: "the network has `allow-spoof`", applies: (_, each) => !!each.allowSpoof }

const DOCKER = "com.docker.network"
const BRIDGE = `${DOCKER}.bridge`
export const INTERFACE_PREFIX_OPTION = `${DOCKER}.container_iface_prefix`
export const INTERFACE_NAME_OPTION = `${DOCKER}.endpoint.ifname`
/** Accepted names of the options that are fields of a network. The name of Docker's overlay driver comes first. */
export const NUMBER_OPTIONS = {
  mtu: [`${DOCKER}.driver.mtu`, "mtu"],
  vni: [`${DOCKER}.driver.overlay.vxlanid_list`, "vni"],
}
/** The settings of a network that a driver option turns on or off. */
export const DRIVER_FLAGS = SETTINGS.flatMap((row) => (row.driverOption ? { ...row, ...row.driverOption } : []))
const OPTION_NAMES = ["mtu", "vni", ...DRIVER_FLAGS.map(({ names }) => names[0])]
export const OPTIONS_HINT = `the options are ${OPTION_NAMES.slice(0, -1).join(", ")} and ${OPTION_NAMES.at(-1)}`

const NO_HOST_BRIDGE = "the network has no bridge in the host's namespace"
const MASQUERADED = "packets to the outside leave with the address of the host's route"

const DRIVER_OPTIONS = [
  honoured(NUMBER_OPTIONS.mtu, "the network's MTU"),
  honoured(NUMBER_OPTIONS.vni, "the network's VNI; one number"),
  ...DRIVER_FLAGS.map(({ names, effect }) => honoured(names, effect)),
  honoured("ovl.network", "the name of the cluster's network, if Docker's has another"),
  honoured("ovl.socket", "the daemon's socket, for Podman"),
  honoured(INTERFACE_PREFIX_OPTION, "replaces `eth` in the interface's name"),
  honoured([`${DOCKER}.advertise_addr_nmsgs`, `${DOCKER}.advertise_addr_ms`], "by Docker 28 and later"),
  warning(`${DOCKER}.enable_ipv4`, "the subnets decide; Docker reads it since 28", { unless: [matchesSubnets(4)] }),
  warning(`${DOCKER}.enable_ipv6`, "the subnets decide; use `--ipv6`", { unless: [matchesSubnets(6)] }),
  refused(
    `${BRIDGE}.host_binding_ipv4`,
    "ports are published on all addresses; name one in each `-p ADDRESS:PORT:PORT`",
    {
      unless: [is("`0.0.0.0`", /^(0\.0\.0\.0)?$/), INTERNAL],
    },
  ),
  refused(`${BRIDGE}.enable_icc`, "the containers of a network reach each other; use several networks", {
    unless: [TRUE],
  }),
  refused(`${BRIDGE}.enable_ip_masquerade`, `${MASQUERADED}; \`--internal\` keeps them in`, {
    unless: [TRUE, INTERNAL],
  }),
  refused(`${BRIDGE}.inhibit_ipv4`, "the default route leads through the host; `--internal` leaves it out", {
    unless: [FALSE, INTERNAL],
  }),
  ...([4, 6] as const).flatMap((family) => [
    refused(`${DOCKER}.host_ipv${family}`, MASQUERADED, { unless: [EMPTY, INTERNAL, lacks(family)] }),
    warning(`${BRIDGE}.gateway_mode_ipv${family}=nat-unprotected`, "only published ports are open", {
      unless: [lacks(family)],
    }),
    refused(`${BRIDGE}.gateway_mode_ipv${family}`, "addresses are translated, and ports are published on the host", {
      unless: [NAT, INTERNAL, lacks(family)],
    }),
  ]),
  warning(`${BRIDGE}.trusted_host_interfaces`, "the outside reaches containers by published ports only", {
    unless: [EMPTY],
  }),
  warning([`${BRIDGE}.name`, `${BRIDGE}.firewalld_zone`], NO_HOST_BRIDGE, { unless: [EMPTY] }),
  warning(`${BRIDGE}.default_bridge`, "containers join it only with `--network`", { unless: [FALSE] }),
  warning("com.docker.*", "ovl does not know it"),
  refused("*", "unknown"),
]

const ONE_RANGE = "a network has one range of addresses, the first"

const DOCKER_NETWORK = [
  honoured("--subnet", "without it, ovl chooses one", { compose: "ipam.config.subnet" }),
  honoured("--gateway", "it answers DNS queries and pings", { compose: "ipam.config.gateway" }),
  honoured("--ip-range", "addresses are chosen from it", { compose: "ipam.config.ip_range" }),
  warning("second --ip-range", ONE_RANGE),
  refused("--aux-address", "ovl cannot keep single addresses free; use `--ip-range`", {
    compose: "ipam.config.aux_addresses",
  }),
  honoured("--ipv6", "containers also reach the outside by IPv6", { compose: "enable_ipv6" }),
  honoured("--ipv4", "`false` needs Docker 28, and leaves IPv4 to the outside and at published ports", {
    compose: "enable_ipv4",
  }),
  honoured("--internal", "no way out, and no published ports", { compose: "internal" }),
  honoured("--label", "on every host", { compose: "labels" }),
  honoured("--attachable", "any container can join any network", { compose: "attachable" }),
  honoured("--opt", "see the driver options", { compose: "driver_opts" }),
  honoured("--ipam-driver", "`ovl` or `default`; the cluster assigns the addresses", { compose: "ipam.driver" }),
  refused("--ipam-driver null", "every container gets an address"),
  honoured("--ipam-opt ovl.network", "the name of the cluster's network; before Compose 5.5.1, use `driver_opts`", {
    compose: "ipam.options",
  }),
  warning("--ipam-opt *", "ovl's address management has no further options", { compose: "ipam.options" }),
  honoured(["--config-from", "--config-only"], "Docker copies the settings at the creation; they count as typed"),
  honoured("--scope local", "Docker shows `local`; the network spans the cluster"),
  refused(["--scope swarm", "--ingress"], "by Docker: a swarm cannot use the driver"),
  honoured("NAME", "the same on every host", { compose: "name, external" }),
]

const DOCKER_CONTAINER = [
  honoured(["--ip", "--ip6"], "refused if the address is in use", { compose: "ipv4_address, ipv6_address" }),
  honoured(
    "--mac-address",
    "refused if the address is in use; [one that ovl gave out](../integrations/containers.md#containers-that-are-created-again) follows the IP address",
    { compose: "mac_address" },
  ),
  honoured(["--network-alias", "--alias"], "resolves on every host", { compose: "aliases" }),
  honoured("--link", "for containers of any host"),
  honoured("--link-local-ip", "other endpoints of the network reach it, from shortly after the container's start", {
    compose: "link_local_ips",
  }),
  warning("--link-local-ip in use", "another endpoint of the network has the address"),
  warning("--link-local-ip of the network", "it is the gateway's, or in a subnet of the network"),
  warning("--link-local-ip beyond the limit", `an endpoint has at most ${LINK_LOCAL_ADDRESSES_MAX}`),
  warning("--link-local-ip of IPv6", "the network has no IPv6 subnet"),
  warning("--link-local-ip of IPv6 across hosts", "only containers of the same host reach it", { unless: [MULTICAST] }),
  honoured("order of --network", "by Docker", { compose: "priority" }),
  warning("--gw-priority", "another network of the container has a gateway, and Docker prefers that", {
    compose: "gw_priority",
  }),
  honoured(`${DOCKER}.endpoint.sysctls`, "by Docker 27 and later", { compose: "driver_opts" }),
  warning(INTERFACE_NAME_OPTION, `it needs Docker 29.10; see \`${INTERFACE_PREFIX_OPTION}\``, {
    compose: "interface_name",
  }),
  warning("*", "ovl has no driver options for a container", { compose: "driver_opts" }),
]

const FIRST_HAS_DEFAULT_ROUTE = "the first network that is not `--internal` has the default route"
export const DNS_ADD = "network update --dns-add"

const PODMAN_NETWORK = [
  honoured(["--subnet", "--gateway", "--internal", "--label"], "as for Docker"),
  honoured("--ipv6", "needs an IPv6 `--subnet`"),
  honoured("--ip-range", "must be a whole subnet, such as 10.65.10.128/25"),
  warning("second --ip-range", ONE_RANGE),
  honoured(
    "--route",
    "Podman's containers on every host get it; a route by the network's gateway leads to the outside",
  ),
  warning("--route by a container", "the route is set, but packets that the router forwards are dropped as spoofed", {
    unless: [ALLOWS_SPOOF],
  }),
  refused("--route to everywhere", "the default route leads through the host; `--internal` leaves it out", {
    unless: [INTERNAL],
  }),
  refused("--route without a gateway on the network", "name a `--subnet` that contains the gateway"),
  refused("--dns", "Podman allows it only with its own name server; ovl asks the host's servers"),
  warning("--disable-dns", "containers resolve names at the network's gateway"),
  warning("--interface-name", NO_HOST_BRIDGE),
  warning("--ipam-driver", "the cluster assigns the addresses", { unless: [is("`host-local`", /^host-local$/)] }),
  honoured("--ignore", "by Podman"),
  warning("isolate", "networks never reach each other", { unless: [is("true or `strict`", /^(1|t|true|strict)$/i)] }),
  refused("metric", FIRST_HAS_DEFAULT_ROUTE),
  refused("no_default_route", FIRST_HAS_DEFAULT_ROUTE, { unless: [FALSE, INTERNAL] }),
  refused("mode", NO_HOST_BRIDGE, { unless: [is("`managed`", /^managed$/)] }),
  refused("vlan", NO_HOST_BRIDGE, { unless: [is("0", /^0$/)] }),
  refused(["vrf", "parent", "bclim"], NO_HOST_BRIDGE),
  warning(DNS_ADD, "ovl asks the host's name servers"),
  warning(["ovl.network", INTERFACE_PREFIX_OPTION, `${DOCKER}.advertise_addr_*`], "it applies to Docker only"),
]

const PODMAN_CONTAINER = [
  honoured(["ip", "ip6", "mac"], "refused if the address is in use"),
  refused("second ip", "a container has one address of each family on a network"),
  honoured("alias", "resolves on every host"),
  honoured("interface_name", "the interface's name in the container"),
  warning("host_interface_name", "the other end of the interface is not in the host's namespace"),
  warning("*", "ovl has no driver options for a container"),
]

/** Matches Go's zero values, which mean the same as a field that is left out. */
const UNSET = is("false or 0", /^(false|0)$/)
const OF_THE_NETWORK: Exception = {
  text: "it names only the network's subnets and gateways, or the default route",
  applies: (value, { subnets = [] }) => {
    const own = ["0.0.0.0/0", "::/0", ...subnets.flatMap(({ subnet, gateway }) => [subnet, gateway])]
    return value.split(" ").every((each) => own.includes(each))
  },
}
const NO_ROUTER: Exception = {
  text: "it is the network's gateway, or outside the network",
  applies: (value, { subnets = [] }) =>
    !value.split(" ").some((text) => {
      const ip = parseIp(text)
      return subnets.some(
        ({ subnet, gateway }) => ip && subnetContains(parseSubnet(subnet), ip) && canonicalIp(text) !== gateway,
      )
    }),
}
export const ROUTE_GATEWAYS = "ipam.routes.gw"
export const CHAINED_MAC = "MAC of a later plugin"
export const CHAINED_PORTS = "ports of portmap"

const CNI = [
  honoured(["cniVersion", "cniVersions", "name", "type", "prevResult", "cni.dev/*"], "as in the specification"),
  honoured(["network", "default", "socket", "redirectDns", "managedBy"], "ovl's own"),
  honoured(["dns", "runtimeConfig.dns"], "in the result, after the network's gateway"),
  honoured("args", "`cni.ips` and `cni.mac`; the rest is for other plugins"),
  honoured("capabilities", "the runtime passes their values in `runtimeConfig`"),
  honoured(["runtimeConfig.ips", "runtimeConfig.mac"], "one address of each family"),
  honoured(["runtimeConfig.portMappings", "runtimeConfig.aliases"], "TCP and UDP ports; names on every host"),
  warning(
    ["shapedSubnets", "unshapedSubnets"].flatMap((name) => [name, `runtimeConfig.bandwidth.${name}`]),
    "a limit applies to all packets",
  ),
  honoured(["ingressRate", "ingressBurst", "egressRate", "egressBurst", "runtimeConfig.bandwidth.*"], "limits"),
  honoured(
    ["ipam.type=static", "ipam.addresses"],
    "one address of each family; refused if it is in use or outside the network",
  ),
  refused(ROUTE_GATEWAYS, "ovl sets no route by another container", { unless: [NO_ROUTER] }),
  warning(["ipam.*", "runtimeConfig.ipRanges"], "addresses and routes are the network's", { unless: [OF_THE_NETWORK] }),
  honoured(CHAINED_MAC, "the endpoint takes it over; a warning says why if it cannot"),
  warning(CHAINED_PORTS, "the host has no route to the network; move the capability `portMappings` to ovl"),
  warning("mtu", "the interface has the network's MTU; the `tuning` plugin can lower it", {
    unless: [UNSET, { text: "the network has that MTU", applies: (value, { mtu }) => Number(value) === mtu }],
  }),
  warning("ipMasq", MASQUERADED, { unless: [TRUE, INTERNAL] }),
  refused(
    ["portIsolation", "vlan", "vlanTrunk"],
    "the containers of a network reach each other; use several networks",
    {
      unless: [UNSET],
    },
  ),
  warning("*", "ovl does not know it", { unless: [UNSET] }),
]

export const OPTION_TABLE = {
  dockerNetwork: { title: "docker network create", rows: DOCKER_NETWORK },
  driver: { title: "Driver options", rows: DRIVER_OPTIONS },
  dockerContainer: { title: "docker run and docker network connect", rows: DOCKER_CONTAINER },
  podmanNetwork: { title: "podman network create", rows: PODMAN_NETWORK },
  podmanContainer: { title: "podman run --network NAME:OPTION", rows: PODMAN_CONTAINER },
  cni: { title: "CNI configuration", rows: CNI },
}
