/** `ovl node add`: checks all hosts, and only if all pass, changes one after another. */
import { asOvlError, OvlError } from "../../base/errors.ts"
import { foldName } from "../../model/names.ts"
import type { Role } from "../../model/nodes/node.ts"
import type { BaseContext } from "../context.ts"
import { ownProgram } from "../install/install.ts"
import { askPassphrase } from "../io/ask-passphrase.ts"
import { untilInterrupted } from "../io/interrupt.ts"
import { readInput } from "../io/read-input.ts"
import { usageError } from "../usage-error.ts"
import { startInstaller } from "./connect.ts"
import { type Destination, parseDestination } from "./destination.ts"
import { type Executable, executableFor, executableOf } from "./executable.ts"
import type { Finding } from "./health.ts"
import { HostShell } from "./host-shell.ts"
import { type Action, inOrder, nameTaken, type Plan } from "./plan.ts"
import { awaitHealthy, changeHost, checkHost, type Rollout } from "./rollout.ts"
import { shellCommand } from "./shell-command.ts"

export interface AddRequest {
  hosts: readonly string[]
  role: Role
  preferTunnel: boolean | undefined
  binary: string | undefined
  dryRun: boolean
  timeoutMs: number
}

/** What has happened to one host. `node`, `role`, `version` and `action` are null while they are unknown. */
export interface HostResult {
  host: string
  node: string | null
  role: Role | null
  /** The version that the node was last seen to run. */
  version: string | null
  action: Action | null
  /** Whether the action was carried out and the node works. */
  done: boolean
  warnings: Finding[]
  error: OvlError | null
}

interface Run {
  context: BaseContext
  request: AddRequest
  /** The executables, the preferred one first. */
  executables: Executable[]
  /** The platforms of the hosts that have answered. */
  platforms: Set<string>
  shells: HostShell[]
  signal: AbortSignal
}

type CheckedHost = Plan & { rollout: Rollout; result: HostResult }

const EXECUTABLE_MAX_BYTES = 1 << 29

/** Returns a result for each host, with the host's error if it has failed. Errors: of the arguments and of the API. */
export async function addHosts(context: BaseContext, request: AddRequest): Promise<HostResult[]> {
  const destinations = [...new Set(request.hosts)].map(parseDestination)
  const { binary } = request
  const given = binary && executableOf(readInput(context.io, binary, EXECUTABLE_MAX_BYTES, "the executable"), binary)
  // A missing daemon is reported before the first login.
  await (await context.client()).status()
  const executables = [...(given ? [given] : []), executableOf(ownProgram(), "this program")]
  return untilInterrupted(async (signal) => {
    const run: Run = { context, request, executables, platforms: new Set(), shells: [], signal }
    try {
      const { results, checked } = await checkAll(run, destinations)
      const hasFailed = checked.length < results.length
      if ((hasFailed || request.dryRun) && !context.settings.json)
        context.notice(
          `no host was changed${hasFailed ? "" : "; UDP paths of new hosts are tested only after the join"}`,
        )
      if (hasFailed) return results
      if (given && !run.platforms.has(given.platform))
        throw usageError(
          "option_value_invalid",
          `--binary: ${binary} is for ${given.platform}, and the hosts are ${[...run.platforms].join(", ")}`,
          "name the executable for their processor, or leave --binary out",
        )
      if (!request.dryRun) await changeAll(run, checked)
      return results
    } finally {
      for (const shell of run.shells) shell.close()
    }
  })
}

/** Checks one host at a time, because ssh and sudo may ask questions on the terminal. */
async function checkAll(run: Run, destinations: readonly Destination[]) {
  const results = destinations.map(emptyResult)
  const checked: CheckedHost[] = []
  for (const [index, result] of results.entries()) {
    try {
      const rollout = await connect(run, destinations[index]!, result)
      const plan = await checkHost(rollout)
      const { name, node, action } = plan
      const namesake = checked.find((other) => foldName(other.name) === foldName(name))
      if (namesake) throw nameTaken(name, `the host ${namesake.result.host}`)
      Object.assign(result, { node: name, action, role: node?.role ?? rollout.role, version: node?.version ?? null })
      if (run.request.dryRun && node && !plan.isDown) await awaitHealthy({ ...rollout, timeoutMs: 0 }, null)
      checked.push({ ...plan, rollout, result })
    } catch (thrown) {
      result.error = hostError(run, result.host, thrown)
      if (result.error.code === "interrupted") break
    }
  }
  return { results, checked }
}

async function changeAll(run: Run, hosts: readonly CheckedHost[]): Promise<void> {
  const client = await run.context.client()
  let remaining = [...hosts]
  while (remaining.length > 0) {
    // The leader may change at any time. If the daemon does not answer, the next host's step reports that.
    const status = await client.status().catch(() => null)
    remaining = inOrder(remaining, status?.cluster.leader ?? null)
    const { rollout, result, ...plan } = remaining.shift()!
    try {
      run.signal.throwIfAborted()
      const { role, version } = await changeHost(rollout, plan)
      // A client that had to be started or upgraded becomes a server after the upgrades of the servers.
      const isDone = role === "server" || rollout.role === "client"
      if (!isDone) remaining.push({ ...plan, rollout, result, action: "promote", isDown: false })
      Object.assign(result, { role, version, done: isDone })
    } catch (thrown) {
      const node = await client.get("nodes", plan.name).catch(() => null)
      if (node && node.state !== "left") Object.assign(result, { role: node.role, version: node.version })
      const isLeftAsClient = rollout.role === "server" && result.role === "client"
      result.error = hostError(run, result.host, thrown, isLeftAsClient ? "; it is in the cluster as a client" : "")
      return
    }
  }
}

async function connect(run: Run, destination: Destination, result: HostResult): Promise<Rollout> {
  const { context, request } = run
  const { io, settings } = context
  const { host } = result
  const progress = (step: string) => {
    if (!settings.json) context.notice(`${host}: ${step}`)
  }
  const command = shellCommand(destination, io)
  progress(command.isLocal ? "is this host, and needs no SSH" : "logging in")
  const shell = new HostShell(command, run.signal, io.stderrIsTerminal ? progress : () => {})
  run.shells.push(shell)
  const ask = (isRepeated: boolean) => askPassphrase(`${host}: ${isRepeated ? "try again; " : ""}password for sudo: `)
  const installer = await startInstaller(shell, {
    loginHint: command.hint,
    askPassword: io.stdinIsTerminal ? ask : null,
    executableFor(platform) {
      run.platforms.add(platform)
      return executableFor(platform, run.executables)
    },
    progress,
  })
  return {
    client: await context.client(),
    installer,
    role: request.role,
    preferTunnel: request.preferTunnel,
    timeoutMs: request.timeoutMs,
    now: context.now,
    sleep: context.sleep,
    progress,
    warn({ message, hint }) {
      result.warnings.push({ message, hint })
      if (!settings.json) context.warnOf([{ message: `${host}: ${message}`, hint }])
    },
  }
}

function emptyResult({ text }: Destination): HostResult {
  return { host: text, node: null, role: null, version: null, action: null, done: false, warnings: [], error: null }
}

function hostError({ signal }: Run, host: string, thrown: unknown, outcome = ""): OvlError {
  if (signal.aborted)
    return new OvlError("interrupted", `${host}: interrupted`, {
      hint: "the host finishes or reverts its step by itself; repeat the command to continue",
    })
  const error = asOvlError(thrown)
  return error.reworded({ message: `${host}: ${error.message}${outcome}` })
}
