/**
 * Finds what this machine lacks for the workloads of a file: programs, the files that they read, and images. A finding
 * that is certain to make a workload fail is an error, and any other is a warning.
 */
import { posix } from "node:path"
import type { MistakeReport } from "../../model/file/file-error.ts"
import type { Path } from "../../model/file/yaml-source.ts"
import type { LabWorkload } from "../topology.ts"
import type { Machine } from "./machine.ts"
import { simpleCommands } from "./shell-script.ts"

/** Words that a shell does not look for in PATH. */
const SHELL_WORDS = new Set(
  `: bg break command continue declare echo exec exit export false fg getopts hash jobs kill let local printf pwd read
  readonly return set shift test time times trap true type ulimit umask unalias unset wait`.split(/\s+/),
)
/** Programs that create no program or file other than the ones that their arguments name. */
const PLAIN_PROGRAMS = new Set(
  `bridge cat chmod chown date echo export ip ip6tables iptables mkdir nft printf set sleep sysctl tc touch trap
  ulimit umask`.split(/\s+/),
)
const PROGRAM = /^[\w./][\w./+-]*$/
const RELATIVE_FILE = /^[\w.][\w./-]*\.\w+$/
/** Matches the start of a command that reads the file named by its next word, and fails without that file. */
const READS_NEXT_WORD = /^(cat|sh|bash|python3?|node|perl|(bird|nginx) (.* )?-c|(nft|vtysh) (.* )?-f|.* <)$/
/** Debian's packages for programs that routers run. */
const PACKAGES: Record<string, string> = {
  bird: "bird2",
  birdc: "bird2",
  vtysh: "frr",
  watchfrr: "frr",
  "frrinit.sh": "frr",
}

interface Finding {
  code: "lab_program_missing" | "lab_file_beside"
  message: string
  hint: string
  failsCommand: boolean
}

export function checkOnMachine(workload: LabWorkload, machine: Machine, report: MistakeReport): void {
  const path = ["workloads", workload.name]
  const { exec = [], command, image } = workload
  for (const [at, each] of exec.entries())
    checkCommand([...path, "exec", at], each, exec.slice(0, at), workload, machine, report)
  if (image === undefined) checkCommand([...path, "command"], command, exec, workload, machine, report)
  else checkImage([...path, "image"], image, machine, report)
  const condition = workload.ready?.condition
  if (image === undefined && condition?.kind === "command")
    checkCommand([...path, "ready"], condition.command, [...exec, command], workload, machine, report)
}

function checkImage(path: Path, image: string, machine: Machine, report: MistakeReport): void {
  const why = machine.whyNoEngine()
  if (why !== null) report.add(path, why)
  else if (!machine.hasImage(image))
    report.warn(path, {
      code: "lab_image_missing",
      message: `the image ${image} is not on this machine`,
      hint: "`ovl lab up` pulls it before it changes anything",
    })
}

/** Reports the programs and files that a command lacks. `exec` lists the commands that the workload runs before it. */
function checkCommand(
  path: Path,
  command: readonly string[],
  exec: readonly (readonly string[])[],
  workload: LabWorkload,
  machine: Machine,
  report: MistakeReport,
): void {
  const scripts = exec.map(simpleCommands)
  const earlier = exec.flat()
  let isPredictable = scripts.every(({ commands, isComplete }) => isComplete && commands.every(isPlain))
  for (const each of simpleCommands(command).commands) {
    const { words } = each
    const finding =
      checkProgram(command, words[0]!, earlier, workload, machine) ?? checkArguments(words, earlier, workload, machine)
    // A router is useless without its routing daemon, so the failure is certain even if the script continues.
    const isCertain = finding?.failsCommand && isPredictable && (each.isDecisive || workload.router)
    if (finding && isCertain) report.add(path, `${finding.message}: ${finding.hint}`)
    else if (finding) report.warn(path, finding)
    earlier.push(...words)
    isPredictable &&= isPlain(each)
  }
}

function isPlain({ words }: { words: readonly string[] }): boolean {
  return PLAIN_PROGRAMS.has(words[0]!)
}

function checkArguments(words: readonly string[], earlier: readonly string[], workload: LabWorkload, machine: Machine) {
  const at = words.findIndex((word, at) => at > 0 && isOnlyBeside(word, workload, machine) && !mayCreate(earlier, word))
  if (at < 0) return null
  const file = words[at]!
  return besideFinding(file, posix.resolve("/", file), READS_NEXT_WORD.test(words.slice(0, at).join(" ")))
}

function isOnlyBeside(word: string, workload: LabWorkload, machine: Machine): boolean {
  const isPath = RELATIVE_FILE.test(word) || word.startsWith("./")
  return isPath && ownFile(workload, word) === undefined && machine.isOnlyBeside(word)
}

function besideFinding(file: string, target: string, failsCommand: boolean): Finding {
  return {
    code: "lab_file_beside",
    message: `${file} is beside the lab's file, but commands start in the directory /`,
    hint: `add \`files: [${file}:${target}]\` to the workload`,
    failsCommand,
  }
}

/** Returns the innermost entry of the workload's `files` that contains this path. */
function ownFile({ files = [] }: LabWorkload, path: string) {
  return files.findLast(({ target }) => `${posix.resolve("/", path)}/`.startsWith(`${target}/`))
}

/**
 * Returns a finding if a program that the workload runs is missing on this machine. `earlier` has the words of the
 * commands that run before the program.
 */
function checkProgram(
  command: readonly string[],
  program: string,
  earlier: readonly string[],
  workload: LabWorkload,
  machine: Machine,
): Finding | null {
  const missing = { code: "lab_program_missing", failsCommand: true } as const
  const isOfScript = program !== command[0]
  if (isOfScript && (SHELL_WORDS.has(program) || !PROGRAM.test(program))) return null
  if (mayCreate(earlier, program) || isOnlyKnownLater(program, earlier)) return null
  const own = program.includes("/") ? ownFile(workload, program) : undefined
  if (own) {
    const source = own.source && posix.join(own.source, posix.relative(own.target, posix.resolve("/", program)))
    if (!source || own.digest === null || machine.hasProgram(source, undefined)) return null
    const message = `${program} is a copy of ${source}, which is not an executable file`
    return { ...missing, message, hint: `correct the name, or run \`chmod +x ${source}\`` }
  }
  const ownPath = workload.env.findLast((pair) => pair.startsWith("PATH="))?.slice("PATH=".length)
  if (machine.hasProgram(program, ownPath) || mayBeInFiles(program, workload, machine)) return null
  if (isOnlyBeside(program, workload, machine))
    return besideFinding(program, posix.resolve(program.includes("/") ? "/" : "/usr/local/bin", program), true)
  return { ...missing, message: `this machine has no program ${program}`, hint: remedyFor(program) }
}

/** Returns whether the workload's `files` may put the program into a directory of PATH. */
function mayBeInFiles(program: string, { files = [] }: LabWorkload, machine: Machine): boolean {
  return files.some(({ source, target }) => {
    return posix.basename(target) === program || (source && machine.hasProgram(posix.join(source, program), undefined))
  })
}

function remedyFor(program: string): string {
  if (/\s/.test(program))
    return `each entry of a list is one argument: write [${program.split(/\s+/).join(", ")}], or leave out the brackets`
  const known = PACKAGES[posix.basename(program)]
  return known ? `install it (Debian: apt install ${known})` : "install it, or correct the name"
}

function mayCreate(earlier: readonly string[], file: string): boolean {
  return earlier.some((word) => word.includes(posix.basename(file)) || /\b(install|mount)\b/.test(word))
}

/**
 * Returns whether the program's existence cannot be checked before the lab runs: each node has a /run of its own, and
 * earlier commands may wait until another workload has written the program.
 */
function isOnlyKnownLater(program: string, earlier: readonly string[]): boolean {
  return program.startsWith("/run/") || (earlier.length > 0 && /^\/(?!usr\/)/.test(program))
}
