/**
 * Runs `iptables-save` and `iptables-restore`. They work with both back ends
 * (legacy and nf_tables), and administrators see the same rules. No shell is involved.
 */
import { existsSync, realpathSync } from "node:fs"
import { OvlError, tryOr } from "../../base/errors.ts"
import { runBlocking, slowCall, type Steps } from "../../base/steps.ts"
import { readTextOrEmpty } from "../../linux/files/atomic-files.ts"
import { withNewNamespace } from "../../linux/namespaces.ts"
import type { Family } from "../../model/addresses/ip.ts"

/** How long iptables waits for another process that holds its lock. */
const IPTABLES_LOCK_WAIT_SECONDS = 5
const IPTABLES_TIMEOUT_MS = 10_000
/**
 * The exit status of iptables when its lock is held (RESOURCE_PROBLEM in xtables.h). The lock of iptables-legacy is a
 * file, which all network namespaces share.
 */
const EXIT_LOCKED = 4
const RESTORE_OPTIONS = ["--noflush", "-w", String(IPTABLES_LOCK_WAIT_SECONDS)]

/** The directories that are searched for programs after the PATH, which may be incomplete. */
const DIRECTORIES = ["/usr/sbin", "/sbin", "/usr/bin", "/bin", "/usr/local/sbin"]

export function findProgram(program: string): string | null {
  return Bun.which(program) ?? DIRECTORIES.map((dir) => `${dir}/${program}`).find(existsSync) ?? null
}

/** Returns the path of a program. Errors: `no_iptables`. */
function locate(program: string): string {
  const found = findProgram(program)
  if (found !== null) return found
  throw new OvlError("no_iptables", `firewall: ${program} is not installed`, {
    hint: "install it: apt-get install iptables (or your distribution's package of that name)",
  })
}

function programName(family: Family, command: `${"" | "legacy-" | "nft-"}${"save" | "restore"}`): string {
  return `${family === 4 ? "iptables" : "ip6tables"}-${command}`
}

export function hasIptables(family: Family): boolean {
  return findProgram(programName(family, "save")) !== null && findProgram(programName(family, "restore")) !== null
}

/** The families for which `hasNat` has returned true. A negative result is not cached. */
const familiesWithNat = new Set<Family>()

/** Whether the kernel has a `nat` table of this family; iptables-legacy needs a module for it. */
export function hasNat(family: Family): boolean {
  if (familiesWithNat.has(family)) return true
  try {
    const isKnown = usesNfTables(family) || legacyTables(family).includes("nat")
    if (!isKnown) runBlocking(run(programName(family, "save"), ["-t", "nat"], ""))
    familiesWithNat.add(family)
    return true
  } catch (error) {
    if (error instanceof OvlError) return false
    throw error
  }
}

/**
 * The results of `usesNfTables`, keyed by the program's real path, since administrators may switch the program
 * (update-alternatives(1)).
 */
const nfTablesPrograms = new Map<string, boolean>()

/**
 * Returns true if iptables keeps this family's rules in nf_tables, and false for iptables-legacy. Errors:
 * `no_iptables`.
 */
export function usesNfTables(family: Family): boolean {
  const program = programName(family, "restore")
  const file = realpathSync(locate(program))
  return nfTablesPrograms.getOrInsertComputed(file, () =>
    runBlocking(run(program, ["--version"], "")).includes("nf_tables"),
  )
}

/** True if the program `iptables` is iptables-legacy, whose changes the kernel does not report. */
export function usesLegacy(family: Family): boolean {
  return hasIptables(family) && tryOr(false, () => !usesNfTables(family))
}

/** Returns true if iptables-legacy is installed, either under its own name or as `iptables`. */
export function hasLegacyIptables(family: Family): boolean {
  return findProgram(programName(family, "legacy-save")) !== null || usesLegacy(family)
}

/** Returns all tables as iptables-save prints them. Errors: `no_iptables`, `iptables_failed`. */
export function saveRules(family: Family): Steps<string> {
  return run(programName(family, "save"), [], "")
}

/**
 * Returns the tables of iptables-legacy as text, even while the host uses iptables-nft. The text is empty if it has no
 * tables or is not installed.
 */
export function* saveLegacyRules(family: Family): Steps<string> {
  const isUsed = legacyTables(family).length > 0 && hasLegacyIptables(family)
  return isUsed ? yield* run(legacyProgram(family, "save"), [], "") : ""
}

/** Applies the output of `restoreText` with iptables-legacy-restore. */
export function* restoreLegacyRules(family: Family, text: string): Steps<void> {
  yield* run(legacyProgram(family, "restore"), RESTORE_OPTIONS, text)
}

/** Returns true if iptables-nft-restore is installed under that name. */
export function hasNftIptables(family: Family): boolean {
  return findProgram(programName(family, "nft-restore")) !== null
}

/** Applies the output of `restoreText` with iptables-nft-restore, even while the host uses iptables-legacy. */
export function* restoreNftRules(family: Family, text: string): Steps<void> {
  yield* run(programName(family, "nft-restore"), RESTORE_OPTIONS, text)
}

function legacyProgram(family: Family, verb: "save" | "restore"): string {
  const name = programName(family, `legacy-${verb}`)
  return findProgram(name) === null ? programName(family, verb) : name
}

/** The names of the tables of iptables-legacy. The file does not exist before its modules are loaded. */
export function legacyTables(family: Family): string[] {
  const file = `/proc/thread-self/net/${family === 4 ? "ip" : "ip6"}_tables_names`
  return readTextOrEmpty(file).match(/\S+/g) ?? []
}

/** Applies the output of `restoreText`. The changes of each table take effect together or not at all. */
export function* restoreRules(family: Family, text: string): Steps<void> {
  yield* run(programName(family, "restore"), RESTORE_OPTIONS, text)
}

/**
 * Returns true if iptables accepts the output of `restoreText` in a new namespace, where only a missing module or a
 * broken program can cause a failure. Also returns true if the test is inconclusive.
 */
export function* acceptsRules(family: Family, text: string): Steps<boolean> {
  try {
    const { exitCode } = yield* spawn([locate(programName(family, "restore"))], text, withNewNamespace)
    return exitCode === 0 || exitCode === null || (exitCode === EXIT_LOCKED && usesLegacy(family))
  } catch {
    return true
  }
}

interface Ended {
  exitCode: number | null
  signalCode?: string | number | null
  stdout: Buffer | string
  stderr: Buffer | string
}

/** Runs a command. `enter` wraps the start of the process, for example to start it in another namespace. */
function spawn(command: string[], input: string, enter = <T>(start: () => T) => start()): Steps<Ended> {
  const options = { stdin: Buffer.from(input), stdout: "pipe", stderr: "pipe", timeout: IPTABLES_TIMEOUT_MS } as const
  return slowCall<Ended>({
    blocking: () => enter(() => Bun.spawnSync(command, options)),
    async background() {
      const child = enter(() => Bun.spawn(command, options))
      const outputs = [child.stdout, child.stderr].map((stream) => new Response(stream).text())
      const [stdout = "", stderr = ""] = await Promise.all(outputs)
      await child.exited
      return { exitCode: child.exitCode, signalCode: child.signalCode, stdout, stderr }
    },
  })
}

function* run(program: string, args: string[], input: string): Steps<string> {
  const { exitCode, signalCode, stdout, stderr } = yield* spawn([locate(program), ...args], input)
  if (exitCode === 0) return stdout.toString()
  const ending = signalCode === "SIGTERM" ? "timed out" : signalCode ? `ended by ${signalCode}` : `exit ${exitCode}`
  const why = stderr.toString().trim().split("\n")[0] || ending
  const denied = /permission denied|you must be root/i.test(why)
  throw new OvlError(denied ? "not_permitted" : "iptables_failed", `firewall: ${program}: ${why}`, {
    kind: denied ? "forbidden" : "failed",
    hint: denied ? "run as root" : "run `iptables-save` as root to see the current rules",
  })
}

// The code below parses what `iptables-save` prints: the tables with their chains and rules.

export interface SavedTable {
  /** Rules by chain, without `-A <chain>`, in order. */
  chains: Map<string, string[]>
  /** The policies of the built-in chains, by chain name. */
  policies: Map<string, string>
}

export type SavedTables = Map<string, SavedTable>

/** Parses the output of iptables-save into tables, chains and rules. Other lines (comments, COMMIT) are skipped. */
export function parseSaveText(text: string): SavedTables {
  const tables: SavedTables = new Map()
  let table: SavedTable | undefined
  for (const line of text.split("\n")) {
    if (line.startsWith("*")) {
      table = { chains: new Map(), policies: new Map() }
      tables.set(line.slice(1), table)
    } else if (line.startsWith(":")) {
      const [name = "", policy = "-"] = line.slice(1).split(" ")
      table?.chains.set(name, [])
      if (policy !== "-") table?.policies.set(name, policy)
    } else if (line.startsWith("-A ")) {
      const end = line.indexOf(" ", 3)
      const name = end < 0 ? line.slice(3) : line.slice(3, end)
      table?.chains.get(name)?.push(end < 0 ? "" : line.slice(end + 1))
    }
  }
  return tables
}

/** Returns the target of a rule's `-j` or `-g`, or an empty string if the rule has neither. */
export function targetOf(rule: string): string {
  return /(?:^| )-[jg] (\S+)/.exec(rule)?.[1] ?? ""
}
