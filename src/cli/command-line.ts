/**
 * Runs one command line: finds the command, reads its options, runs it, and turns the result into an exit status. All
 * arguments are checked before anything is opened or changed.
 */
import type { Warn } from "../base/byte-text.ts"
import { asOvlError } from "../base/errors.ts"
import { type Command, nameOf } from "./command.ts"
import type { GivenOption } from "./option.ts"
import { configKeys, type Configuration, loadConfiguration } from "./parse/config-file.ts"
import { BaseContext, type Context, type Settings, type Runtime } from "./context.ts"
import { daemonAddress, isRemote } from "./daemon-address.ts"
import { GLOBAL_OPTIONS, type GlobalValues, socketOf } from "./global-options.ts"

import { BrokenPipe } from "./io/io.ts"

import { type ResolvedOptions, resolveOptions } from "./parse/resolve-options.ts"
import { type BoundArguments, bindArguments } from "./parse/bind-arguments.ts"
import { loadCommands, loadCommand } from "./command-table.ts"
import { findCommand } from "./find-command.ts"
import { qualifyNames } from "./forms/network.ts"
import { withDeclaredPorts } from "./forms/port.ts"
import { readLine } from "./forms/read-line.ts"
import { styleFor } from "./render/style.ts"
import { errorText } from "./render/error.ts"
import { positionalsBeforeCommand, type SplitLine } from "./parse/split-line.ts"
import { tenantOfCommand } from "./tenant-option.ts"

const HELP = ["--help", "-h"]
const DAEMON_COMMANDS = ["serve", "join"]

/** Runs `argv` (without the program's own name) and resolves to the exit status. Never throws. */
export async function runCommandLine(argv: readonly string[], runtime: Runtime): Promise<number> {
  try {
    return await dispatch(argv, runtime)
  } catch (thrown) {
    if (thrown instanceof BrokenPipe) return 0
    const { io } = runtime
    const outputFlags = { json: hasFlag(argv, ["--json"]), noColor: hasFlag(argv, ["--no-color"]) }
    const json = outputFlags.json || isTrue(io.env.OVL_JSON)
    const style = styleFor(io.stderrIsTerminal, outputFlags.noColor, io.env)
    io.stderr(errorText(thrown, json, hasFlag(argv, ["-v", "--verbose"]), style))
    return asOvlError(thrown).exitStatus
  }
}

async function dispatch(argv: readonly string[], runtime: Runtime): Promise<number> {
  const found = await findCommand(argv)
  const style = styleFor(runtime.io.stdoutIsTerminal, hasFlag(argv, ["--no-color"]), runtime.io.env)
  if (found.type === "help") {
    const { helpPage } = await import("./help/pages.ts")
    runtime.io.stdout(helpPage(found.path, style, !hasFlag(argv, ["help", "--help"])))
    return 0
  }
  const { command } = found
  const showHelp = async (spelling: string) => {
    const { commandPage, shortCommandPage } = await import("./help/pages.ts")
    runtime.io.stdout((spelling === "-h" ? shortCommandPage : commandPage)(command, style))
    return 0
  }
  const help = HELP.find((spelling) => hasFlag(found.rest, [spelling], positionalsBeforeCommand(command)))
  if (help || isOn(found.before, "help")) return showHelp(help ?? found.before.get("help")!.given)
  if (command.path[0] === "lab" || command.options.name?.format === "lab") {
    const { delegate, findRunSocket } = await import("../lab/run/delegation-client.ts")
    const socket = findRunSocket(runtime.io.env)
    if (socket) return delegate(socket, { argv, env: runtime.io.env, cwd: runtime.io.cwd() })
  }
  // The command starts again before its line is read, because reading the line may consume standard input.
  if (command.path[0] === "lab" && !runtime.io.isRoot) await runtime.enterUserLabs?.(false)
  if (DAEMON_COMMANDS.includes(nameOf(command))) await runtime.limitMemory?.()
  const line = await readLine(command, found.rest, runtime.io)
  // If an option stands before and after the command name, the later one wins.
  const options = new Map([...found.before, ...line.options])
  if (isOn(options, "help")) return showHelp(options.get("help")!.given)
  if (isOn(options, "version"))
    return runCommand(await loadCommand("version"), { options, positionals: [], command: null }, runtime)
  return runCommand(command, { ...line, options }, runtime)
}

async function runCommand(command: Command, line: SplitLine, runtime: Runtime): Promise<number> {
  const { env } = runtime.io
  const warnings: string[] = []
  const warn: Warn = (message) => void warnings.push(message)
  const configuration = await readConfiguration(line.options, env, warn)
  const globals = resolveOptions(GLOBAL_OPTIONS, null, line.options, env, configuration, warn)
  const given = withDeclaredPorts(command.options, line.options, warn)
  const own = resolveOptions(command.options, command, given, env, configuration, warn)
  const args = await bindArguments(command, line, warn)
  await checkFormats(command, own, args)
  const settings = { ...settingsOf(globals), tenant: tenantOfCommand(command.path, globals, own) }
  const address = () => daemonAddress(runtime.io, globals)
  const origins = { ...globals.origins, ...own.origins }
  const sources = { ...globals.given, ...own.given }
  const call = { commandName: nameOf(command), origins, sources, given, settings }
  const context = Object.assign(new BaseContext(runtime, call, address), {
    options: own.values as Context["options"],
    arguments: args as Context["arguments"],
  })
  for (const message of warnings) context.warn(message)
  try {
    if (settings.isRemote) (await import("./remote.ts")).refuseLocalCommand(context)
    await qualifyNames(command, context)
    const status = (await command.run(context)) ?? 0
    if (status === 0 && settings.json && !command.isStream && !context.hasOutput) context.writeJson({ ok: true })
    return status
  } catch (thrown) {
    if (thrown instanceof BrokenPipe) return 0
    context.reportError(await explainedError(thrown, context, runtime))
    return asOvlError(thrown).exitStatus
  }
}

/** The codes of errors that the state of the daemon's process may explain. */
const UNANSWERED_CODES = ["no_daemon", "daemon_silent", "outcome_unknown"]

/** Adds to a command's error what the daemon's process, its service, a running lab or the daemon's version explains. */
async function explainedError(thrown: unknown, context: Context, runtime: Runtime): Promise<unknown> {
  const { socket, isRemote } = context.settings
  const error = asOvlError(thrown)
  if (!isRemote && UNANSWERED_CODES.includes(error.code)) {
    const explained =
      runtime.io.isRoot && (await import("./daemon/daemon-state-hint.ts")).withDaemonState(error, socket)
    if (explained) return explained
    const { isOwnDaemonMissing, labsUnknown, withLabHint } = await import("./lab/no-daemon-hint.ts")
    const { withServiceHint } = await import("./daemon/service-hint.ts")
    const { adviseWithoutDaemon } = await import("./local-backups/advice.ts")
    const advised = await adviseWithoutDaemon(await withServiceHint(thrown, socket), context)
    if (isOwnDaemonMissing(advised, socket)) return withLabHint(advised, await runtime.labs().catch(labsUnknown))
    if (advised !== thrown) return advised
  }
  return (await import("./version-hint.ts")).withVersionHint(thrown, context)
}

function settingsOf(options: ResolvedOptions): Settings {
  const globals = options.values as GlobalValues
  return {
    socket: socketOf(globals),
    isRemote: isRemote(options),
    runDir: globals["run-dir"],
    config: globals.config,
    json: globals.json,
    quiet: globals.quiet,
    verbose: globals.verbose,
    noColor: globals["no-color"],
  }
}

async function readConfiguration(
  line: ReadonlyMap<string, GivenOption>,
  env: Runtime["io"]["env"],
  warn: Warn,
): Promise<Configuration> {
  const { values } = resolveOptions({ config: GLOBAL_OPTIONS.config }, null, line, env, new Map())
  return loadConfiguration(values.config as string, async (isWanted) => configKeys(await loadCommands(isWanted)), warn)
}

/** Checks the values whose declaration has a format. */
async function checkFormats(command: Command, options: ResolvedOptions, args: BoundArguments): Promise<void> {
  const tables = [command.options, command.arguments]
  if (!tables.some((table) => Object.values(table).some((each) => each.format !== undefined))) return
  const { checkValues } = await import("./parse/check-values.ts")
  await checkValues(command.arguments, args)
  await checkValues(command.options, options.values, options.given)
}

function isOn(options: ReadonlyMap<string, GivenOption>, name: string): boolean {
  return options.get(name)?.texts.at(-1) === "true"
}

function isTrue(text: string | undefined): boolean {
  return text === "1" || text?.toLowerCase() === "true"
}

/**
 * Whether argv contains one of the flags. Runs before parsing, so that --help and --json also work on an invalid line.
 * Ignores the arguments of a nested command, as in `exec NAME CMD...`.
 */
function hasFlag(words: readonly string[], wanted: readonly string[], positionals: number | null = null): boolean {
  let seen = 0
  for (const word of words) {
    if (word === "--" || (positionals !== null && seen > positionals)) return false
    if (wanted.includes(word)) return true
    if (!word.startsWith("-")) seen++
  }
  return false
}
