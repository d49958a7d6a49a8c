import { resolve } from "node:path"
import type { AttachSpec } from "../../model/endpoint.ts"
import { CONTAINER_PATTERN } from "../../model/container-name.ts"
import { defineCommand } from "../command.ts"
import type { OptionTable } from "../option.ts"
import { withProgress } from "../render/progress.ts"
import type { Context } from "../context.ts"
import { optionMissing, usageError } from "../usage-error.ts"

/** PID_MAX_LIMIT on 64-bit Linux (include/linux/threads.h). */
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

/** Undefined unless given: then the node adds egress only to a namespace without a default route. */
export function egressOption({ options, origins }: { options: { egress: boolean }; origins: Context["origins"] }) {
  return origins.egress === "default" ? undefined : options.egress
}

export const attach = defineCommand({
  path: ["attach"],
  task: "Workloads on this node",
  summary: "Connect an existing network namespace or container to a network",
  details:
    "Creates an interface in the namespace: the first free ethN unless --ifname names it. If the namespace has no default route, it also gets an egress interface with one; --egress adds it in any case, --no-egress never. Prints the endpoint's name, which `ovl detach` takes.",
  examples: [
    {
      what: "A namespace made with ip netns",
      line: "ip netns add h1\n  ovl attach --network red --netns /run/netns/h1 --name h1",
    },
    {
      what: "A running container, also after its restarts",
      line: "ovl attach --network red --container web",
    },
  ],
  arguments: {},
  options: {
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
    name: {
      kind: "text",
      value: "NAME",
      description: "Name of the endpoint (default: the container's, or a generated one)",
      format: "new workload",
    },
    ...INTERFACE_OPTIONS,
  },
  async run(context) {
    const { options } = context
    const { netns, pid, container, network } = options
    if (network === undefined) throw optionMissing("attach", "--network", "name a network; `ovl network ls` lists them")
    if (container !== undefined && !CONTAINER_PATTERN.test(container))
      throw usageError(
        "name_invalid",
        `container ${JSON.stringify(container)}: invalid name`,
        "such as web or podman:web",
      )
    const targets = Object.entries({ netns, pid, container }).flatMap(([name, value]) =>
      value === undefined ? [] : `--${name}`,
    )
    if (targets.length === 0)
      throw optionMissing(
        "attach",
        "--netns, --pid or --container",
        "choose the namespace with --netns /run/netns/h1, with --pid and a process in it, or with --container web",
      )
    if (targets.length > 1)
      throw usageError(
        "netns_and_pid",
        `attach: ${targets.join(" and ")}: only one can be used`,
        "leave one of them out",
      )
    const spec: AttachSpec = {
      network,
      // Without a slash it is a name of `ip netns`, not a path.
      netns: netns?.includes("/") ? resolve(context.io.cwd(), netns) : netns,
      pid,
      container,
      name: options.name,
      ifname: options.ifname,
      ip: options.ip,
      ip6: options.ip6,
      mac: options.mac,
      egress: egressOption(context),
    }
    const client = await context.client()
    const endpoint = await withProgress(context, client.attach(spec), `attaching to ${network}`)
    context.writeResult(endpoint, () => `${endpoint.name}\n`)
    return 0
  },
})
