/** The context of a running command: its options and arguments, the daemon's client, and functions for output. */
import { messageOf, type OvlError } from "../base/errors.ts"
import { jsonText } from "../base/terminal-controls.ts"
import type { Client, DaemonAddress } from "../client/client.ts"
import type { LabHosts } from "../lab/list.ts"
import type { ArgumentTable, ArgumentValues, GivenOption, OptionTable, OptionValues, Origin } from "./option.ts"
import type { Io } from "./io/io.ts"
import { type Style, styleFor } from "./render/style.ts"
import { errorText } from "./render/error.ts"
import { linesText } from "./render/text.ts"
import { withTenant } from "../model/tenants/tenant-hints.ts"

/** The codes of warnings that `-q` does not hide. */
const NEVER_HIDDEN = [
  // The command has taken services or rules away from their clients.
  ...["service_unavailable", "service_cut_off", "apply_emptied", "access_cut"],
  // A workload or route does not work as it was asked for, or a program had no time to save its data.
  ...["workload_incomplete", "route_down", "workload_killed", "docker_network_differs"],
  // A workload stays disconnected from a network that was created again with less protection.
  ...["network_not_closed", "network_not_internal", "network_not_secure"],
  // More traffic passes than before, or than the rules say.
  ...["network_open", "egress_open", "egress_uncovered", "port_opened", "apply_not_pruned"],
  ...["access_opened", "label_protects_nothing", "target_missing"],
  // Less traffic passes than the command says.
  ...["publish_from_kept", "network_stays_closed"],
  // Others can read what a network has kept to itself.
  ...["host_unencrypted", "consul_prefix_shared"],
  // Access remains that the removal of a node, a token or a tenant was meant to end.
  ...["tokens_remain", "nodes_remain", "authority_key_remains", "wireguard_still_served", "records_not_erased"],
  // Some nodes still act as they did before the command.
  ...["nodes_lagging", "nodes_failed", "service_change_pending"],
]

/** The values of the global options. */
export interface Settings {
  socket: string
  /** Whether `--api-url` applies. If so, `socket` and `runDir` are not those of the daemon. */
  isRemote: boolean
  runDir: string
  /** Path of the configuration file, which may not exist. */
  config: string
  /** The tenant of the command's requests, or `*` for all tenants. If undefined, the daemon chooses. */
  tenant?: string | undefined
  json: boolean
  quiet: boolean
  verbose: boolean
  noColor: boolean
}

/** What the command line needs from its process. `systemRuntime` is the real one; tests have their own. */
export interface Runtime {
  io: Io
  now(): number
  sleep(ms: number): Promise<void>
  openClient(address: DaemonAddress): Promise<Client>
  /** The caller's running labs. Errors: lab_inside. */
  labs(): Promise<readonly LabHosts[]>
  /** Starts an ordinary user's command again in the namespaces of that user's labs; see lab/user/entry.ts. */
  enterUserLabs?(mayCreate: boolean): Promise<void>
  /** Starts a daemon's command again with its settings of memory; see daemon/limit-memory.ts. */
  limitMemory?(): Promise<void>
}

export interface Context<O extends OptionTable = OptionTable, A extends ArgumentTable = ArgumentTable>
  extends BaseContext {
  readonly options: OptionValues<O>
  readonly arguments: ArgumentValues<A>
}

const WRITE_MIN_BYTES = 65_536

/** The part of a context that is the same for all commands. */
export class BaseContext {
  /** The command's name in error messages: `network create`. */
  readonly commandName: string
  /** Where each option's value came from. */
  readonly origins: Readonly<Record<string, Origin>>
  /**
   * Each option's source, for error messages: `--http`, `OVL_HTTP`, `/etc/ovl/config.yaml:3: http`. No entry for a
   * default.
   */
  readonly sources: Readonly<Record<string, string>>
  /** The options of the command line, unconverted. */
  readonly given: ReadonlyMap<string, GivenOption>
  readonly settings: Settings
  /** Milliseconds since the epoch. */
  readonly now: Runtime["now"]
  readonly sleep: Runtime["sleep"]
  /** Style of stdout; stderr has its own, since only one of them may be a terminal. */
  readonly style: Style
  readonly errorStyle: Style
  readonly io: Io
  readonly #runtime: Runtime
  readonly #address: () => Promise<DaemonAddress>
  #client: Promise<Client> | undefined
  #hasOutput = false

  constructor(
    runtime: Runtime,
    call: Pick<BaseContext, "commandName" | "origins" | "sources" | "given" | "settings">,
    address: () => Promise<DaemonAddress>,
  ) {
    const { io } = runtime
    const { settings } = call
    this.commandName = call.commandName
    this.origins = call.origins
    this.sources = call.sources
    this.given = call.given
    this.settings = settings
    this.now = runtime.now
    this.sleep = runtime.sleep
    this.style = styleFor(io.stdoutIsTerminal, settings.noColor, io.env)
    this.errorStyle = styleFor(io.stderrIsTerminal, settings.noColor, io.env)
    this.io = io
    this.#runtime = runtime
    this.#address = address
  }

  /** The client of the daemon at `--socket` or `--api-url`, created on first use. */
  client(): Promise<Client> {
    const { tenant } = this.settings
    this.#client ??= this.#address()
      .then(this.#runtime.openClient)
      .then((client) => (tenant ? client.of(tenant) : client))
    return this.#client
  }

  /**
   * A command that starts a lab calls this before it reads its input. For an ordinary user the call does not return:
   * the command starts again as root of a user namespace. Errors: not_root, lab_busy, lab_inside.
   */
  async enterUserLabs(): Promise<void> {
    if (!this.io.isRoot) await this.#runtime.enterUserLabs?.(true)
  }

  /** Writes to stdout. A terminal gets a text with its control characters escaped; bytes are written as they are. */
  write(chunk: string | Uint8Array): void {
    this.#hasOutput ||= chunk.length > 0
    this.io.stdout(typeof chunk === "string" && this.io.stdoutIsTerminal ? this.style.escape(chunk) : chunk)
  }

  /** Call before a secret is written to the stream. If that goes to a regular file, only its owner can then read it. */
  makePrivate(stream: "stdout" | "stderr"): void {
    try {
      this.io.makePrivate(stream)
    } catch (error) {
      const why = `its mode cannot be set to 0600: ${messageOf(error)}`
      this.warn(`others may read the secret in the file of ${stream}, because ${why}`, { evenIfQuiet: true })
    }
  }

  /** Whether anything has been written to stdout. */
  get hasOutput(): boolean {
    return this.#hasOutput
  }

  writeLine(text: string): void {
    this.write(`${text}\n`)
  }

  writeJson(value: unknown): void {
    this.write(`${jsonText(value, 2)}\n`)
  }

  /** The same output as `writeJson` of an array, written item by item. */
  async writeJsonItems(items: AsyncIterable<unknown>): Promise<void> {
    let separator = "[\n"
    await this.writeTexts(items, (item) => {
      const text = `${separator}  ${jsonText(item, 2).replaceAll("\n", "\n  ")}`
      separator = ",\n"
      return text
    })
    this.write(separator === "[\n" ? "[]\n" : "\n]\n")
  }

  /** Writes a text or bytes for each item to stdout, and combines several items into one write. */
  async writeTexts<Item>(items: AsyncIterable<Item>, format: (item: Item) => string | Uint8Array): Promise<void> {
    let chunks: Uint8Array[] = []
    let bytes = 0
    const flush = () => {
      if (bytes > 0) this.write(Buffer.concat(chunks))
      chunks = []
      bytes = 0
    }
    for await (const item of items) {
      const text = format(item)
      const chunk = typeof text === "string" ? Buffer.from(text) : text
      chunks.push(chunk)
      bytes += chunk.length
      if (bytes >= WRITE_MIN_BYTES) flush()
    }
    flush()
  }

  /** Writes the value as JSON with `--json`, else the text. */
  writeResult(value: unknown, text: () => string): void {
    if (this.settings.json) this.writeJson(value)
    else this.write(text())
  }

  /** Writes lines to stderr, unless `--quiet` is given. A line break within a line is shown as `\n`. */
  notice(...lines: string[]): void {
    if (!this.settings.quiet) this.io.stderr(linesText(lines.map((line) => this.#withTenant(line))))
  }

  /** Warns of input that is accepted, but probably not as it was meant. `warnOf` describes `evenIfQuiet`. */
  warn(message: string, { evenIfQuiet = false } = {}): void {
    if (!this.settings.quiet || evenIfQuiet) this.io.stderr(linesText([`warning: ${this.#withTenant(message)}`]))
  }

  /**
   * Prints the warnings in the answer to a successful request. `evenIfQuiet` prints them despite `--quiet`, and is
   * meant for warnings that a change allows more access than before, or loses data.
   */
  warnOf(
    problems: readonly { code?: string; message: string; hint: string }[] = [],
    { evenIfQuiet = false } = {},
  ): void {
    for (const { code = "", message, hint } of problems)
      if (!this.settings.quiet || evenIfQuiet || NEVER_HIDDEN.includes(code))
        this.io.stderr(linesText([`warning: ${message}`, `hint: ${this.#withTenant(hint)}`]))
  }

  /** Prints the result of a change: the view with `--json`, otherwise `word` and the view's problems. */
  writeChanged(view: { problems?: Parameters<Context["warnOf"]>[0] }, word: string): void {
    this.writeResult(view, () => `${word}\n`)
    if (!this.settings.json) this.warnOf(view.problems)
  }

  /**
   * Warns that the named options have no effect, if they are on the command line. A variable or the configuration file
   * causes no warning, because it also serves other calls.
   */
  warnIgnored(names: readonly string[], why: string): void {
    for (const name of names) if (this.origins[name] === "line") this.warn(`--${name} has no effect: ${why}`)
  }

  /** Writes an error to stderr. The command continues. */
  reportError(thrown: unknown): void {
    const { json, verbose } = this.settings
    this.io.stderr(errorText(thrown, json, verbose, this.errorStyle, (hint) => this.#withTenant(hint)))
  }

  /** Writes errors to stderr. Returns the exit status of the first error, or 0 if there is no error. */
  reportErrors(errors: readonly OvlError[]): number {
    for (const error of errors) this.reportError(error)
    return errors[0]?.exitStatus ?? 0
  }

  /** Writes `value` with `--json`, and otherwise the notice. It is for commands that have no result on stdout. */
  writeOutcome(value: unknown, notice: string): void {
    if (this.settings.json) this.writeJson(value)
    else this.notice(notice)
  }

  /** Adds `--tenant` to the commands that the text suggests, if this command line had that option. */
  #withTenant(text: string): string {
    const { tenant = "*" } = this.settings
    return this.origins.tenant === "line" && tenant !== "*" ? withTenant(text, tenant) : text
  }
}
