import type { HostResult } from "../../add-hosts/add-hosts.ts"
import type { Action } from "../../add-hosts/plan.ts"
import { defineCommand } from "../../command.ts"
import { NO_CONFIG_KEY } from "../../option.ts"
import { errorJson } from "../../render/error.ts"
import { type Columns, table } from "../../render/text.ts"

export const nodeAdd = defineCommand({
  path: ["node", "add"],
  task: "Nodes",
  summary: "Install ovl on hosts by SSH and join them, or upgrade them",
  details:
    "Logs in with the system's ssh and your configuration, as root or as a user with sudo. First runs doctor on every host that it would change, and changes none if one fails. Then it installs this executable as a service on one host after another, and waits until the node is alive and its paths work. A node with an older version is upgraded, unless a package has installed it. With --server, a host gets its vote only when its paths work, and otherwise stays a client. Repeating the command changes nothing. A host takes further settings from its own /etc/ovl/config.yaml.",
  examples: [
    { what: "One more host", line: "ovl node add root@host-2" },
    { what: "Two more servers", line: "ovl node add --server root@192.168.1.52 root@192.168.1.53" },
    { what: "Show which nodes this executable would upgrade", line: "ovl node add --dry-run host-1 host-2 host-3" },
    { what: "A client node with another processor", line: "ovl node add pi@garage --binary arm64/ovl" },
  ],
  arguments: {
    hosts: {
      name: "[USER@]HOST",
      description: "A host name, an address or an alias of ssh; HOST:PORT for another port",
      takes: "many",
      suggests: "node",
    },
  },
  options: {
    server: {
      kind: "flag",
      variable: "OVL_NODE_ADD_SERVER",
      description: "Make the hosts servers, which keep a replica of the store and vote; also hosts that are clients",
    },
    "prefer-tunnel": {
      kind: "flag",
      variable: "OVL_NODE_ADD_PREFER_TUNNEL",
      description:
        "New and upgraded nodes send all traffic through WireGuard (default: as `ovl join`; or --no-prefer-tunnel)",
    },
    binary: {
      kind: "text",
      value: "FILE",
      once: true,
      variable: "OVL_NODE_ADD_BINARY",
      description: "Executable for the hosts that have its processor (default: this one)",
    },
    timeout: {
      kind: "duration",
      value: "DURATION",
      default: 60_000,
      variable: "OVL_NODE_ADD_TIMEOUT",
      description: "How long each node may take to become healthy after its start",
    },
    "dry-run": { kind: "flag", config: NO_CONFIG_KEY, description: "Check the hosts, and show what would be done" },
  },
  async run(context) {
    const { server, binary, timeout: timeoutMs, "dry-run": dryRun } = context.options
    const { addHosts } = await import("../../add-hosts/add-hosts.ts")
    const role = server ? "server" : "client"
    const preferTunnel = context.origins["prefer-tunnel"] === "default" ? undefined : context.options["prefer-tunnel"]
    const request = { hosts: context.arguments.hosts, role, preferTunnel, binary, dryRun, timeoutMs } as const
    const results = await addHosts(context, request)
    const hosts = results.map((result) => ({ ...result, error: result.error && errorJson(result.error).error }))
    context.writeResult({ hosts, dryRun }, () => table(columns(dryRun), results))
    const errors = results.flatMap(({ error }) => error ?? [])
    for (const error of context.settings.json ? errors.slice(0, 1) : errors) context.reportError(error)
    const hasJoined = results.some(({ action, done }) => action === "join" && done)
    const isAdvised = hasJoined && errors.length === 0 && !context.settings.json
    if (isAdvised && (await (await context.client()).list("networks")).length === 0)
      context.notice("next: `ovl network create NAME` creates a network for the workloads of all nodes")
    return errors[0]?.exitStatus ?? 0
  },
})

const RESULTS: Record<Action, { planned: string; done: string }> = {
  join: { planned: "would join", done: "joined" },
  upgrade: { planned: "would be upgraded", done: "upgraded" },
  promote: { planned: "would become a server", done: "became a server" },
  start: { planned: "would be started", done: "started" },
  package: { planned: "left to the package manager", done: "left to the package manager" },
  none: { planned: "unchanged", done: "unchanged" },
}

function columns(dryRun: boolean): Columns<HostResult> {
  const resultText = ({ action, done, error }: HostResult) => {
    if (error) return "failed"
    if (action && done) return RESULTS[action].done
    return action && dryRun ? RESULTS[action].planned : "skipped"
  }
  return {
    HOST: ({ host }) => host,
    NODE: ({ node }) => node,
    ROLE: ({ role }) => role,
    VERSION: ({ version }) => version,
    RESULT: resultText,
  }
}
