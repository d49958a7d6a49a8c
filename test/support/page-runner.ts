/** Runs the commands of a page in order, in one shell on a machine of its own, in a directory like a clone of the project. */
import { constants, copyFileSync, existsSync, mkdirSync, writeFileSync } from "node:fs"
import { dirname, join, resolve } from "node:path"
import type { ConsolePage, HiddenCommand, PageCommand } from "./console-page.ts"
import { type Background, TestHost, scratchDirectory } from "./host.ts"
import { isAsShown, masked } from "./masks.ts"
import { asUser } from "./users.ts"

const ROOT = resolve(import.meta.dir, "../..")
/** Paths on the machine. */
const HOME = "/root"
const CLONE = `${HOME}/ovl`
const SCRIPT = "/run/page-command"
const OUTPUT = "/run/page-output"
/** Folders of the clone, and their sources. Only hidden commands use `test-labs`. */
const FOLDERS = { labs: "labs", schemas: "schemas", "test-labs": "test/support/manual-labs" }
const COMMAND_TIMEOUT_MS = 60_000

/** A command of the page and its actual output. */
export interface PageResult {
  command: PageCommand
  actual: string[]
  /** Whether it equals the page, except for masked parts. */
  same: boolean
}

/** The data of labs is private to the machine. */
const PRIVATE_DIRECTORIES = [
  "mount -t tmpfs lib /var/lib",
  // `ovl install --dry-run` has another output on hosts without systemd.
  "mkdir -p /run/systemd/system",
  // Hides an installed ovl of the real machine: copies these directories without it.
  `for directory in /usr/local/bin /etc/systemd/system /etc/systemd/system-generators /etc/systemd/network /etc/NetworkManager/conf.d /etc/NetworkManager/dispatcher.d; do
    ls $directory/*ovl* > /dev/null 2>&1 || continue
    mkdir -p /run/without$directory
    cp -a $directory/. /run/without$directory
    rm -f /run/without$directory/*ovl*
    mount --bind /run/without$directory $directory
  done`,
  `mount --rbind "$0" ${HOME}`,
].join(" && ")

/** A prompt that names a host stands for a shell on that host of the page's lab. The reader is root, or `uid`. */
export async function runPage({ steps }: ConsolePage, uid?: number): Promise<PageResult[]> {
  if (!existsSync(join(ROOT, "dist/ovl"))) throw new Error("dist/ovl is missing: run make build first")
  using scratch = scratchDirectory()
  await using machine = await TestHost.start("laptop")
  prepare(machine, scratch.path)
  if (uid) machine.sh(`touch ${OUTPUT} && chown ${uid} ${OUTPUT} ${HOME} ${CLONE}`)
  const shell = new PageShell(machine, CLONE, uid)
  await shell.runHidden({ kind: "hidden", line: 0, text: `export PATH=${CLONE}/dist:$PATH` })
  const results: PageResult[] = []
  for (const step of steps) {
    if (step.kind === "file") {
      const path = join(scratch.path, "ovl", step.name)
      mkdirSync(dirname(path), { recursive: true })
      writeFileSync(path, step.text)
    } else if (step.kind === "hidden") await shell.runHidden(step)
    else results.push({ ...(await shell.run({ ...step, text: onItsHost(step) })), command: step })
  }
  return results
}

function onItsHost({ host, text }: PageCommand): string {
  if (!host) return text
  const quoted = `cd ${CLONE} && ${text}`.replaceAll("'", `'\\''`)
  return `ovl lab exec ${host} -- bash -c '${quoted}'`
}

/** The clone consists of mounts that exist only on the machine. */
function prepare(machine: TestHost, home: string): void {
  mkdirSync(join(home, "ovl/dist"), { recursive: true })
  // A copy, which a build in the meantime does not change.
  copyFileSync(join(ROOT, "dist/ovl"), join(home, "ovl/dist/ovl"), constants.COPYFILE_FICLONE)
  for (const [name, source] of Object.entries(FOLDERS)) {
    mkdirSync(join(home, "ovl", name))
    machine.run(["mount", "--bind", join(ROOT, source), join(home, "ovl", name)])
  }
  machine.run(["bash", "--norc", "-c", PRIVATE_DIRECTORIES, home])
}

/** The reader's shell on one machine. It ends with the machine. */
export class PageShell {
  readonly #machine: TestHost
  readonly #bash: Background
  #commands = 0

  constructor(machine: TestHost, directory: string, uid?: number) {
    this.#machine = machine
    this.#bash = machine.start([...(uid ? asUser(uid) : []), "bash", "--norc"])
    this.#bash.write(`cd ${directory}\n`)
  }

  async run(command: PageCommand, timeoutMs = COMMAND_TIMEOUT_MS): Promise<PageResult> {
    const { lines, status } = await this.#source(command, timeoutMs)
    const actual = status === "0" ? lines : [...lines, `(exit ${status})`]
    return { command, actual, same: isAsShown(command.output, actual) }
  }

  async runHidden(command: HiddenCommand, timeoutMs = COMMAND_TIMEOUT_MS): Promise<void> {
    const { lines, status } = await this.#source(command, timeoutMs)
    if (status !== "0") throw new Error(`line ${command.line}: ${command.text}: exit ${status}: ${lines.join("\n")}`)
  }

  async #source(command: PageCommand | HiddenCommand, timeoutMs: number): Promise<{ lines: string[]; status: string }> {
    const machine = this.#machine
    const at = this.#commands++
    writeFileSync(machine.file(SCRIPT), `${command.text}\n`)
    // Sourced, so that variables and functions persist.
    this.#bash.write(`. ${SCRIPT} > ${OUTPUT} 2>&1 < /dev/null; echo "ended ${at} $?"\n`)
    const ended = new RegExp(`^ended ${at} (\\d+)$`, "m")
    await this.#bash.waitForOutput(ended, timeoutMs).catch((error: Error) => {
      throw new Error(`line ${command.line}: ${command.text}: ${error.message}: ${machine.read(OUTPUT)}`)
    })
    const status = ended.exec(this.#bash.stdout)![1]!
    const printed = machine.read(OUTPUT).trimEnd()
    const lines = printed === "" ? [] : printed.split("\n").map((line) => line.trimEnd())
    return { lines, status }
  }
}

/** Describes the differences with their page and line; empty without any. */
export function differences(path: string, results: readonly PageResult[]): string {
  const describe = ({ command: { line, text, output }, actual }: PageResult) =>
    `${path}:${line}: $ ${text}\nthe page:\n${masked(output.join("\n"))}\nreally:\n${masked(actual.join("\n"))}\n`
  return results
    .filter(({ same }) => !same)
    .map(describe)
    .join("\n")
}
