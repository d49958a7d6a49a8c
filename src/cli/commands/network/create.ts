import { givenList } from "../../option.ts"
import { MTU_MAX_BYTES, MTU_MIN_BYTES, SUBNETS_PER_NETWORK_MAX, VNI_MAX } from "../../../base/limits.ts"
import { subnetRequest, validateSubnets } from "../../../model/addresses/network-subnets.ts"
import type { NetworkSpec } from "../../../model/networks/network.ts"
import { parseRouters } from "../../../model/routing/router-routes.ts"
import { defineCommand } from "../../command.ts"
import { labelsOf } from "../../labels.ts"
import { withProgress } from "../../render/progress.ts"
import { requestedSettings } from "../../../model/networks/setting-values.ts"
import { createOptions } from "./setting-options.ts"

/** The help lists `--internal` beside the addresses, and the other settings last. */
const { internal, ...otherSettings } = createOptions()

export const networkCreate = defineCommand({
  path: ["network", "create"],
  task: "Networks",
  summary: "Create a network for the whole cluster and print its id",
  details: "Defaults: a free subnet, the subnet's first address as gateway, and the next free VNI from 256 up.",
  examples: [
    { what: "A network for `docker run --network shop` on every host", line: "ovl network create shop" },
    { what: "A secure network, encrypted between nodes", line: "ovl network create payments --secure" },
    {
      what: "Two isolated networks with the same subnet",
      line: "ovl network create red --subnet 10.65.10.0/24\n  ovl network create green --subnet 10.65.10.0/24",
    },
    {
      what: "Without egress, and with addresses from the upper half of the subnet",
      line: "ovl network create vault --subnet 10.9.0.0/24 --ip-range 10.9.0.128/25 --internal",
    },
    {
      what: "IPv4 and IPv6",
      line: "ovl network create both --subnet 10.65.11.0/24 --subnet fd00:65:11::/64",
    },
    {
      what: "A second subnet, used when the first is full",
      line: "ovl network create wide --subnet 10.65.12.0/24 --subnet 10.65.13.0/24",
    },
    { what: "No subnet, for routers that set their own addresses", line: "ovl network create link --subnet none" },
  ],
  arguments: {
    name: { name: "NAME", description: "The network's name", format: "new network" },
  },
  options: {
    subnet: {
      kind: "list",
      value: "CIDR",
      description: `Subnet, such as 10.65.10.0/24 or fd00:65:10::/64; at most ${SUBNETS_PER_NETWORK_MAX}. none: ovl assigns no addresses, and every frame passes`,
    },
    gateway: {
      kind: "list",
      value: "IP",
      description:
        "Gateway address of the subnet that contains it, the same on every node (default: the first address). none: ovl takes no address, and gives neither names nor egress",
    },
    router: {
      kind: "list",
      value: "IP",
      description:
        "Default route of the endpoints in place of the egress interface: the address of a workload or guest, one of each family",
      format: "address",
      variable: "OVL_NETWORK_CREATE_ROUTER",
    },
    "ip-range": { kind: "text", value: "CIDR", description: "Part of a subnet from which endpoints get addresses" },
    vni: {
      kind: "integer",
      value: "N",
      min: 1,
      max: VNI_MAX,
      description: "VXLAN network identifier (default: the next free)",
    },
    mtu: {
      kind: "integer",
      value: "BYTES",
      min: MTU_MIN_BYTES,
      max: MTU_MAX_BYTES,
      description:
        "MTU of the network (default: that of the hosts' network, less 50, or 70 over IPv6; 60 less if secure)",
    },
    internal,
    label: { kind: "pair", value: "KEY=VALUE", description: "Label" },
    driver: {
      kind: "text",
      short: "d",
      value: "NAME",
      choices: ["overlay"],
      default: "overlay",
      description: "Network driver",
    },
    // This repeats the global `--tenant`, so that the released configuration key `network.create.tenant` keeps working.
    tenant: { kind: "text", value: "NAME", suggests: "tenant", description: "Tenant that owns the network" },
    ...otherSettings,
  },
  headings: {
    Addresses: ["gateway", "router", "ip-range", "no-dhcp"],
    Frames: ["driver", "vni", "mtu", "multicast", "allow-spoof"],
    Rules: ["closed-to", "egress-flows", "label-rules"],
    "At the gateway": ["proxy-labels", "consul", "consul-prefix", "prometheus"],
  },
  async run(context) {
    const { options, origins } = context
    const spec: NetworkSpec = {
      name: context.arguments.name,
      ...subnetRequest(options.subnet, options.gateway),
      routers: givenList(options.router),
      ipRange: options["ip-range"],
      vni: options.vni,
      mtu: options.mtu,
      ...requestedSettings(({ key }) => (origins[key] === "default" ? undefined : options[key])),
      driver: options.driver,
      labels: labelsOf(`network ${context.arguments.name}`, options.label),
    }
    checkNetwork(spec)
    const client = await context.client()
    const network = await withProgress(context, client.create("networks", spec), `creating network ${spec.name}`)
    context.writeChanged(network, network.id)
  },
})

/**
 * Checks the options of `network create` in combination. Errors: subnet_invalid, subnets_too_many, subnet_overlap,
 * gateway_invalid, ip_range_invalid.
 */
function checkNetwork(spec: NetworkSpec): void {
  parseRouters(spec.routers ?? [], validateSubnets(spec)?.subnets ?? [])
}
