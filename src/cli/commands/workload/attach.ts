import { resolve } from "node:path"
import { CLIENT_MTU_MIN_BYTES, MTU_MAX_BYTES, TTL_MAX_MS } from "../../../base/limits.ts"
import type { AttachSpec } from "../../../model/endpoints/endpoint.ts"
import { parseExposedPorts } from "../../../model/endpoints/host-device.ts"
import { checkTapName, CONTAINER_PATTERN } from "../../../model/name-rule.ts"
import { defineCommand } from "../../command.ts"
import { labelsOf } from "../../labels.ts"
import { type OptionTable, type OptionValues, givenList } from "../../option.ts"
import { withProgress } from "../../render/progress.ts"
import type { Context, BaseContext } from "../../context.ts"
import { optionMissing, usageError } from "../../usage-error.ts"
import { publishFromOf, publishFromOption } from "../../publish-from.ts"

/** The highest possible process id: PID_MAX_LIMIT on 64-bit Linux (include/linux/threads.h). */
const PID_MAX = 4_194_304

/** Options of the new interface, shared with `network connect`. */
export const INTERFACE_OPTIONS = {
  ifname: {
    kind: "text",
    value: "NAME",
    description: "Name of the interface in the namespace (default: the next free ethN)",
    format: "ifname",
  },
  ip: { kind: "text", value: "ADDR", description: "Address (default: the next free)", format: "address" },
  ip6: { kind: "text", value: "ADDR", description: "IPv6 address, in addition to an IPv4 address", format: "ipv6" },
  mac: { kind: "text", value: "MAC", description: "MAC address (default: 02:42 and the IPv4 address)", format: "mac" },
  egress: {
    kind: "flag",
    description: "Add an egress interface and a default route, even if the namespace has a default route",
  },
} as const satisfies OptionTable

/**
 * Returns the value of `--egress`, or undefined if it is not set. In that case the node adds egress only to a namespace
 * without a default route.
 */
export function egressOption({ options, origins }: { options: { egress: boolean }; origins: Context["origins"] }) {
  return origins.egress === "default" ? undefined : options.egress
}

const OPTIONS = {
  network: { kind: "text", value: "NET", description: "Network to connect to", format: "network" },
  netns: { kind: "text", value: "PATH", description: "The namespace, by its path or its `ip netns` name" },
  pid: {
    kind: "integer",
    value: "PID",
    min: 1,
    max: PID_MAX,
    description: "The namespace, by the pid of a process in it",
  },
  container: {
    kind: "text",
    value: "NAME",
    description: "A container of Docker, Podman, machinectl or LXC; it keeps the endpoint over its restarts",
  },
  tap: { kind: "text", value: "IFNAME", description: "Create a tap device of this name for a virtual machine" },
  user: { kind: "text", value: "USER", description: "With --tap: a user besides root that may open the device" },
  host: { kind: "flag", variable: "OVL_ATTACH_HOST", description: "Attach this host itself to the network" },
  expose: {
    kind: "list",
    value: "PORT[/udp]",
    format: "port",
    variable: "OVL_ATTACH_EXPOSE",
    description: "With --host: a port of the host that workloads may reach, a range FIRST-LAST, or all",
  },
  wireguard: {
    kind: "text",
    value: "NAME",
    variable: "OVL_ATTACH_WIREGUARD",
    description: "Attach a WireGuard client of this name, and print its file for wg-quick",
    format: "new workload",
  },
  "public-key": {
    kind: "text",
    value: "KEY",
    variable: "OVL_ATTACH_PUBLIC_KEY",
    description: "With --wireguard: the client's public key (default: a new pair of keys)",
  },
  "public-address": {
    kind: "text",
    value: "HOST[:PORT]",
    variable: "OVL_ATTACH_PUBLIC_ADDRESS",
    description:
      "With --wireguard: where the client reaches this node (default: the last one given, or the node's address)",
  },
  "new-key": {
    kind: "flag",
    variable: "OVL_ATTACH_NEW_KEY",
    description:
      "With --wireguard: replace an existing client's key; with a network's first client here, the node's key",
  },
  ttl: {
    kind: "duration",
    value: "DURATION",
    min: 1,
    max: TTL_MAX_MS,
    variable: "OVL_ATTACH_TTL",
    description: "With --wireguard: detach the client after this time (default: never)",
  },
  dns: {
    kind: "list",
    value: "ADDRESS",
    format: "address",
    variable: "OVL_ATTACH_DNS",
    description: "With --wireguard: a name server for the client's file (default: the network's)",
  },
  mtu: {
    kind: "integer",
    value: "N",
    min: CLIENT_MTU_MIN_BYTES,
    max: MTU_MAX_BYTES,
    variable: "OVL_ATTACH_MTU",
    description: "With --wireguard: the MTU in the client's file",
  },
  publish: {
    kind: "list",
    short: "p",
    value: "HOST:PORT",
    description: "Publish a port, as `ovl run` does",
    format: "port mapping",
  },
  "publish-from": publishFromOption("ATTACH"),
  name: {
    kind: "text",
    value: "NAME",
    description: "Name of the endpoint (default: the container's, the device's, the node's, or a generated one)",
    format: "new workload",
  },
  label: {
    kind: "pair",
    value: "KEY=VALUE",
    description: "Label of the endpoint, for the selectors of services",
    variable: "OVL_ATTACH_LABEL",
  },
  ...INTERFACE_OPTIONS,
} as const satisfies OptionTable

export const attach = defineCommand({
  path: ["attach"],
  task: "Workloads on this node",
  summary: "Connect a namespace, container, VM, WireGuard client or this host to a network",
  details:
    "Creates an interface in the namespace: the first free ethN unless --ifname names it. If the namespace has no default route, it also gets an egress interface with one; --egress adds it in any case, --no-egress never. With --tap it creates a tap device instead, whose guest is configured by DHCP and must have the endpoint's MAC; devices with the same --name are interfaces of one guest. With --host the interface is ovlh-NET on this host, which workloads reach only by ping and on the ports of --expose. Prints the endpoint's name, which `ovl detach` takes. With --wireguard it prints the client's file instead, on a terminal also as a QR code; a repeated call changes the options that it names, and prints a private key only with --new-key.",
  examples: [
    {
      what: "A namespace made with ip netns",
      line: "ip netns add h1\n  ovl attach --network red --netns /run/netns/h1 --name h1",
    },
    {
      what: "A running container, also after its restarts",
      line: "ovl attach --network red --container web",
    },
    {
      what: "A tap device for QEMU or libvirt",
      line: "ovl attach --network red --tap vm1 --name db --mac 52:54:00:00:00:01",
    },
    { what: "This host, with one port open to the workloads", line: "ovl attach --network red --host --expose 9100" },
    { what: "A laptop with WireGuard", line: "ovl attach --network red --wireguard laptop > laptop.conf" },
    { what: "A guest's phone, for a day", line: "ovl attach --network red --wireguard guest --ttl 24h" },
  ],
  options: OPTIONS,
  headings: {
    "Other targets": ["pid", "tap", "user"],
    "WireGuard clients": ["public-key", "public-address", "new-key", "ttl", "dns", "mtu"],
    Interface: ["label", "ifname", "ip", "ip6", "mac", "egress"],
    "Published ports": ["publish", "publish-from"],
  },
  async run(context) {
    const { options } = context
    const { netns, pid, container, tap, network } = options
    if (network === undefined) throw optionMissing("attach", "--network", "name a network; `ovl network ls` lists them")
    checkTarget(options)
    const spec: AttachSpec = {
      network,
      // A `--netns` value without a slash is a name of `ip netns`, not a path.
      netns: netns?.includes("/") ? resolve(context.io.cwd(), netns) : netns,
      pid,
      container,
      tap,
      user: options.user,
      ...(options.host && { host: true, expose: options.expose }),
      publish: givenList(options.publish),
      publishFrom: await publishFromOf(context),
      name: options.wireguard ?? options.name,
      ifname: options.ifname,
      ip: options.ip,
      ip6: options.ip6,
      mac: options.mac,
      egress: egressOption(context),
      labels: labelsOf("attach", options.label),
    }
    if (options.wireguard !== undefined)
      return (await import("../../attach-wireguard.ts")).attachWireguard(context, spec)
    const client = await context.client()
    const endpoint = await withProgress(context, client.attach(spec), `attaching to ${network}`)
    warnIfNoEgress(context, endpoint)
    context.warnOf(endpoint.problems)
    context.writeResult(endpoint, () => `${endpoint.name}\n`)
    if (tap !== undefined && endpoint.aliases)
      context.notice(
        `the guest ${endpoint.aliases[0]} of a node that is down keeps its addresses: this one has others, and DNS answers with them`,
      )
    if (tap !== undefined)
      context.notice(
        `for QEMU: -nic tap,ifname=${tap},script=no,downscript=no,model=virtio-net-pci,mac=${endpoint.mac}`,
      )
  },
})

function checkTarget(options: OptionValues<typeof OPTIONS>): void {
  const { netns, pid, container, tap, user, host, expose, wireguard } = options
  if (container !== undefined && !CONTAINER_PATTERN.test(container))
    throw usageError(
      "name_invalid",
      `container ${JSON.stringify(container)}: invalid name`,
      "such as web or podman:web",
    )
  const targets = Object.entries({ netns, pid, container, tap, wireguard, host: host || undefined }).flatMap(
    ([name, value]) => (value === undefined ? [] : `--${name}`),
  )
  if (targets.length === 0)
    throw optionMissing(
      "attach",
      "--netns, --pid, --container, --tap, --wireguard or --host",
      "choose the namespace with --netns /run/netns/h1, with --pid and a process in it, or with --container web",
    )
  if (targets.length > 1)
    throw usageError("netns_and_pid", `attach: ${targets.join(" and ")}: only one can be used`, "leave one of them out")
  if (parseExposedPorts(expose).length > 0 && !host)
    throw usageError("options_conflict", "attach: --expose needs --host", "leave out --expose")
  const ofClient = { ...options, dns: options.dns[0], "new-key": options["new-key"] || undefined }
  for (const name of ["public-key", "public-address", "new-key", "ttl", "dns", "mtu"] as const)
    if (ofClient[name] !== undefined && wireguard === undefined)
      throw usageError("options_conflict", `attach: --${name} needs --wireguard`, `leave out --${name}`)
  if (wireguard !== undefined && (options.name ?? wireguard) !== wireguard)
    throw usageError("options_conflict", "attach: --wireguard gives the name", "leave out --name")
  if (tap !== undefined) checkTapName(tap)
  else if (user !== undefined) throw usageError("options_conflict", "attach: --user needs --tap", "leave out --user")
}

export function warnIfNoEgress(
  context: BaseContext & { options: { egress: boolean } },
  { egress, network }: { egress: unknown; network: string },
): void {
  if (context.options.egress && egress === null)
    context.warnIgnored(
      ["egress"],
      `the endpoint on ${network} has no egress interface; an internal network gives none`,
    )
}
