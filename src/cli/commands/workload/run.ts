import { resolve } from "node:path"
import { asOvlError } from "../../../base/errors.ts"
import {
  NETWORKS_PER_WORKLOAD_MAX,
  PORT_MAPPINGS_PER_WORKLOAD_MAX,
  STOP_GRACE_MAX_MS,
  STOP_GRACE_MS,
} from "../../../base/limits.ts"
import { tenantOf } from "../../../model/name-rule.ts"
import { SIGNAL_NAMES } from "../../../model/workloads/signals.ts"
import {
  inheritedVariables,
  NO_IMAGES,
  PIDS_MAX,
  parseCpus,
  parseMemory,
} from "../../../model/workloads/workload-options.ts"
import type { RunSpec } from "../../../model/workloads/workload.ts"
import { defineCommand, NOT_STARTED } from "../../command.ts"
import type { BaseContext } from "../../context.ts"
import { labelsOf } from "../../labels.ts"
import { withProgress } from "../../render/progress.ts"
import { requireRoot, requireTerminal } from "../../preconditions.ts"
import { optionMissing, usageError } from "../../usage-error.ts"
import { type OptionTable, type OptionValues, splitPair, givenList } from "../../option.ts"
import { publishFromOf, publishFromOption } from "../../publish-from.ts"

/** Exit status after SIGKILL. */
const KILLED = 137

const OPTIONS = {
  network: {
    kind: "list",
    value: "NET",
    description: "Network to connect to; the first one becomes eth0",
    format: "network",
  },
  name: {
    kind: "text",
    value: "NAME",
    description: "Name of the workload (default: a generated one)",
    format: "new workload",
  },
  replace: {
    kind: "flag",
    description: "First stop and remove this node's workload of that name, if it has one",
    variable: "OVL_RUN_REPLACE",
  },
  detach: { kind: "flag", short: "d", description: "Run in the background and print the name" },
  interactive: { kind: "flag", short: "i", description: "Pass standard input to the command" },
  tty: { kind: "flag", short: "t", description: "Require a terminal; the command uses the caller's" },
  ip: {
    kind: "text",
    value: "ADDR",
    description: "Address on the first network (default: the former one of this name, or the next free)",
    format: "address",
  },
  ip6: {
    kind: "text",
    value: "ADDR",
    description: "IPv6 address on the first network, in addition to an IPv4 address",
    format: "ipv6",
  },
  mac: {
    kind: "text",
    value: "MAC",
    description: "MAC address on the first network (default: 02:42 and the IPv4 address)",
    format: "mac",
  },
  hostname: {
    kind: "text",
    value: "NAME",
    description: "Host name in the workload (default: its name)",
    format: "host",
  },
  alias: {
    kind: "list",
    value: "NAME",
    description: "Additional DNS name on the workload's networks",
    format: "host",
  },
  label: {
    kind: "pair",
    value: "KEY=VALUE",
    description: "Label of its endpoints, for the selectors of services",
    variable: "OVL_RUN_LABEL",
  },
  "add-host": {
    kind: "list",
    value: "NAME:ADDR",
    description: "Add a line to the workload's own /etc/hosts",
  },
  env: {
    kind: "pair",
    short: "e",
    value: "KEY=VALUE",
    inherit: true,
    description: "Environment variable; KEY alone takes the caller's value",
  },
  "env-file": {
    kind: "list",
    value: "FILE",
    keepsCommas: true,
    description: "File with a KEY=VALUE on each line; later files and -e override it",
    variable: "OVL_RUN_ENV_FILE",
  },
  publish: {
    kind: "list",
    short: "p",
    value: "HOST:PORT",
    description: "Publish a port: [ADDR:]HOST:PORT[/udp|tcp], or two ranges of the same length",
    format: "port mapping",
  },
  "publish-from": publishFromOption("RUN"),
  route: {
    kind: "list",
    value: "DEST=VIA",
    description:
      "Route by a router on one of the networks; DEST is a CIDR, or default in place of the egress interface",
    format: "workload route",
    variable: "OVL_RUN_ROUTE",
  },
  sysctl: {
    kind: "pair",
    value: "KEY=VALUE",
    description: "Network setting of the workload, such as net.ipv4.ip_forward=1",
    format: "sysctl",
    variable: "OVL_RUN_SYSCTL",
  },
  restart: {
    kind: "text",
    value: "POLICY",
    description:
      "With -d: start the command again when it ends, and after a reboot: no, on-failure[:N], always, unless-stopped",
    suggests: ["no", "on-failure", "always", "unless-stopped"],
    format: "restart policy",
  },
  "stop-signal": {
    kind: "text",
    value: "SIGNAL",
    description: "Signal that stops the command, such as INT or QUIT (default: TERM)",
    format: "signal",
    suggests: SIGNAL_NAMES,
    variable: "OVL_RUN_STOP_SIGNAL",
  },
  "stop-timeout": {
    kind: "duration",
    value: "DURATION",
    min: 0,
    max: STOP_GRACE_MAX_MS,
    description: `Time between the stop signal and SIGKILL (default: ${STOP_GRACE_MS / 1_000}s)`,
    variable: "OVL_RUN_STOP_TIMEOUT",
  },
  memory: { kind: "text", short: "m", value: "SIZE", description: "Memory limit, such as 512m", format: "memory" },
  cpus: {
    kind: "text",
    value: "N",
    description: "Limit of processor time, in processors, such as 0.5",
    format: "cpus",
  },
  "pids-limit": { kind: "integer", value: "N", min: 1, max: PIDS_MAX, description: "Limit of processes and threads" },
  user: {
    kind: "text",
    short: "u",
    value: "USER",
    description: "User of this host that the command runs as: NAME or UID, and :GROUP",
  },
  workdir: { kind: "text", short: "w", value: "DIR", description: "Working directory (default: the caller's)" },
} as const satisfies OptionTable

export const run = defineCommand({
  path: ["run"],
  task: "Workloads on this node",
  summary: "Run a program of this host, not an image, on one or more networks",
  details:
    "The program gets a network namespace of its own. In the foreground, `ovl run` exits with the command's exit status. With -d the workload keeps running when the caller or the daemon ends, and `ovl logs` shows its output. With -d and no command, the namespace stays until `ovl stop` or `ovl rm`.",
  isStream: true,
  examples: [
    { what: "A shell on the network red", line: "ovl run --network red --name toolbox -it -- bash" },
    {
      what: "A namespace without a command, to work in with exec",
      line: "ovl run -d --network red --name namespace_01\n  ovl exec namespace_01 ip addr",
    },
    {
      what: "A web server, published on port 8080 of this node",
      line: "ovl run -d --network red --name web -p 8080:80 -- python3 -m http.server 80",
    },
    {
      what: "A service that restarts after failures and reboots, with limits",
      line: "ovl run -d --restart unless-stopped --memory 512m --cpus 0.5 --network red --name api -- python3 -m http.server 80",
    },
  ],
  arguments: {
    command: {
      name: "CMD",
      description: "The command and its arguments",
      optional: true,
      takes: "command",
      bytes: true,
    },
  },
  options: OPTIONS,
  headings: {
    "Addresses and names": ["ip", "ip6", "mac", "hostname", "alias", "label", "add-host"],
    Traffic: ["publish-from", "route", "sysctl"],
    Process: ["env-file", "user", "workdir", "replace", "stop-signal", "stop-timeout"],
    Limits: ["memory", "cpus", "pids-limit"],
  },
  async run(context) {
    const { options, io } = context
    const { command } = context.arguments
    checkCombination(context)
    const spec = { ...specOf(context), publishFrom: await publishFromOf(context), env: await environmentOf(context) }
    if (!options.detach) requireRoot(io, "run", "to enter a namespace")
    if (options.detach) {
      const { workload, problems } = await withProgress(context, runDetached(context, spec), "creating the workload")
      context.warnOf(problems)
      context.writeResult({ ...workload, ...(problems && { problems }) }, () => `${workload.name}\n`)
      return 0
    }
    const client = await context.client()
    const { runForeground } = await import("../../../agent/workload/enter.ts")
    const { countOomKills } = await import("../../../agent/workload/cgroup.ts")
    // The daemon looks for the program in the caller's PATH before it replaces a workload.
    const request = spec.replace ? { ...spec, callerEnv: inheritedVariables(io.env) } : spec
    const { workload, enter, problems } = await withProgress(context, client.run(request), "creating the workload")
    context.warnOf(problems)
    let exitStatus = NOT_STARTED
    try {
      exitStatus = await runForeground(enter, command, {
        interactive: options.interactive,
        tty: options.tty,
        started: (pid: number) => client.workloadStarted(workload.name, pid),
      })
      if (exitStatus === KILLED && countOomKills(enter.cgroups ?? []) > 0)
        context.notice(`run: ${workload.name} was killed: out of memory`)
    } finally {
      // If the daemon does not get this report of the workload's end, it notices the end by itself. `ovl run` still
      // exits with the status of the workload's command.
      await client
        .of(tenantOf(workload))
        .workloadEnded(workload.name, exitStatus)
        .catch((error: unknown) => {
          // A missing daemon is not reported, because `ovl down` stops the daemon before it stops the workload's
          // command.
          if (asOvlError(error).code !== "no_daemon") context.reportError(error)
        })
    }
    return exitStatus
  },
})

type RunContext = BaseContext & {
  options: OptionValues<typeof OPTIONS>
  arguments: { command: string[] }
}

function checkCombination({ options, origins, io, arguments: { command } }: RunContext): void {
  if (options.network.length === 0)
    throw optionMissing(
      "run",
      "--network",
      `name a network with --network; \`ovl network ls\` lists them; ${NO_IMAGES}`,
    )
  if (!options.detach && command.length === 0)
    throw usageError(
      "command_missing",
      "run: a command is required unless -d is given",
      "add `-- CMD...`, or -d for a workload without a command",
    )
  if (options.detach && (options.interactive || options.tty))
    throw usageError(
      "detach_and_terminal",
      "run: -d cannot be combined with -i or -t",
      "start it with -d, then use `ovl exec -it`",
    )
  if (options.publish.length > PORT_MAPPINGS_PER_WORKLOAD_MAX)
    throw usageError(
      "ports_too_many",
      `run: ${options.publish.length} ports to publish: the maximum is ${PORT_MAPPINGS_PER_WORKLOAD_MAX}`,
      "publish ranges: -p 8000-8099:8000-8099",
    )
  // A restart policy from the configuration file or the environment is only a default for detached workloads, so only
  // `--restart` on the command line is refused.
  if (origins.restart === "line" && options.restart !== "no" && !options.detach)
    throw usageError(
      "options_conflict",
      "run: --restart needs -d: a command in the foreground ends with its caller",
      "add -d, or leave out --restart",
    )
  if (origins.replace === "line" && options.replace && options.name === undefined)
    throw optionMissing("run --replace", "--name", "name the workload to replace: --name web")
  requireTerminal(io, "run", options.tty)
}

/** Checks the networks of one workload. Errors: networks_too_many, network_repeated. */
function checkNetworks(names: readonly string[]): void {
  if (names.length > NETWORKS_PER_WORKLOAD_MAX)
    throw usageError(
      "networks_too_many",
      `run: ${names.length} networks: the maximum for a workload is ${NETWORKS_PER_WORKLOAD_MAX}`,
      "name fewer networks",
    )
  const seen = new Set<string>()
  for (const name of names) {
    if (seen.has(name.toLowerCase()))
      throw usageError("network_repeated", `run: network ${name} is named twice`, "name each network once")
    seen.add(name.toLowerCase())
  }
}

/** Returns the variables of the files and then those of `-e`. The last value of a variable counts. */
async function environmentOf(context: RunContext): Promise<string[]> {
  const { options, io } = context
  if (options["env-file"].length === 0) return options.env
  const { readEnvFile } = await import("../../env-file.ts")
  const warn = (message: string) => context.warn(message)
  return [...options["env-file"].flatMap((path) => readEnvFile(io, path, warn)), ...options.env]
}

function specOf({ options, io, settings, arguments: { command } }: RunContext): RunSpec {
  checkNetworks(options.network)
  const cwd = settings.isRemote ? "/" : io.cwd()
  return {
    networks: options.network,
    name: options.name,
    hostname: options.hostname,
    aliases: givenList(options.alias),
    labels: labelsOf("run", options.label),
    addHosts: givenList(options["add-host"]),
    ip: options.ip,
    ip6: options.ip6,
    mac: options.mac,
    publish: givenList(options.publish),
    routes: givenList(options.route),
    sysctls: options.sysctl.length === 0 ? undefined : Object.fromEntries(options.sysctl.map(splitPair)),
    command,
    detach: options.detach,
    cwd,
    restart: options.detach ? options.restart : undefined,
    stopSignal: options["stop-signal"],
    stopTimeoutMs: options["stop-timeout"],
    replace: options.replace || undefined,
    limits: {
      memoryBytes: options.memory === undefined ? undefined : parseMemory(options.memory),
      cpus: options.cpus === undefined ? undefined : parseCpus(options.cpus),
      pids: options["pids-limit"],
    },
    user: options.user,
    workdir: options.workdir === undefined ? undefined : resolve(cwd, options.workdir),
  }
}

/**
 * Starts a detached workload. Passes the caller's PATH and similar variables to its command, if the workload runs on
 * this host.
 */
async function runDetached(context: BaseContext, spec: RunSpec) {
  const client = await context.client()
  // The command runs as root, so another user's name and home do not apply.
  const { env, isRoot } = context.io
  const callerEnv = inheritedVariables(isRoot ? env : { ...env, HOME: undefined, USER: undefined, SHELL: undefined })
  if (context.settings.isRemote || !spec.command?.length || Object.keys(callerEnv).length === 0) return client.run(spec)
  return client.run({ ...spec, callerEnv })
}
