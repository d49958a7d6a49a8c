/** Finds what this machine would refuse when it starts the workloads of a file: sysctls, programs and images. */
import { posix } from "node:path"
import type { MistakeReport } from "../../model/file/file-error.ts"
import type { Path } from "../../model/file/yaml-source.ts"
import type { LabWorkload } from "../topology.ts"
import type { Machine } from "./machine.ts"
import type { WorkloadEntry } from "./schema.ts"

/** Words that a shell does not look for in PATH. */
const SHELL_WORDS = new Set(
  `. alias bg break case cd command continue declare echo eval exec exit export false fg for function getopts hash if
  jobs kill let local printf pwd read readonly return set shift source test time times trap true type ulimit umask
  unalias unset until wait while`.split(/\s+/),
)
/** One command of plain words, perhaps in the background. In any other script, a missing program may be no failure. */
const SIMPLE_COMMAND = /^\s*(?:exec\s+)?([\w./][\w./+-]*)(?:[ \t][^;&|\n]*)?&?\s*$/
/** Debian's packages for programs that routers run. */
const PACKAGES: Record<string, string> = { bird: "bird2", birdc: "bird2", vtysh: "frr", watchfrr: "frr" }

export function checkOnMachine(workload: LabWorkload, entry: WorkloadEntry, machine: Machine, report: MistakeReport) {
  const path = ["workloads", workload.name]
  const { exec = [], command, image } = workload
  for (const [at, each] of exec.entries())
    checkCommand([...path, "exec", at], each, exec.slice(0, at), workload, machine, report)
  if (image === undefined) checkCommand([...path, "command"], command, exec, workload, machine, report)
  else checkImage([...path, "image"], entry.image ?? image, machine, report)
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

/** `earlier`: the commands that the workload runs before this one. */
function checkCommand(
  path: Path,
  command: readonly string[],
  earlier: readonly (readonly string[])[],
  { env, files = [] }: LabWorkload,
  machine: Machine,
  report: MistakeReport,
): void {
  const isOwn = (file: string) => files.some(({ target }) => `${posix.resolve("/", file)}/`.startsWith(`${target}/`))
  const words = command.flatMap((word) => word.split(/[\s;&|<>"'=]+/))
  const beside = words.find((word) => /^[\w.][\w./-]*\.\w+$/.test(word) && !isOwn(word) && machine.isOnlyBeside(word))
  const remedy = `add \`files: [${beside}:${posix.resolve("/", beside ?? "")}]\` to the workload`
  const program = programOf(command)
  const ownPath = env.findLast((pair) => pair.startsWith("PATH="))?.slice("PATH=".length)
  const isProvided = (name: string) =>
    mayCreate(earlier, name) || isOwn(name) || files.some(({ target }) => posix.basename(target) === name)
  if (program !== null && !isProvided(program) && !machine.hasProgram(program, ownPath)) {
    const known = PACKAGES[posix.basename(program)]
    const install = known ? `install it (Debian: apt install ${known})` : "install it, or correct the name"
    report.add(path, `this machine has no program ${program}: ${program === beside ? remedy : install}`)
  } else if (beside !== undefined && !words.includes("cd")) {
    const message = `${beside} is beside the lab's file, but commands start in the directory /`
    report.warn(path, { code: "lab_file_beside", message, hint: remedy })
  }
}

/** Null if only running the command would tell. */
function programOf(command: readonly string[]): string | null {
  if (command.length !== 3 || command[0] !== "sh" || command[1] !== "-c") return command[0] ?? null
  const program = SIMPLE_COMMAND.exec(command[2]!)?.[1]
  return program === undefined || SHELL_WORDS.has(program) ? null : program
}

/** Each node has a /run of its own, which the machine does not show. */
function mayCreate(earlier: readonly (readonly string[])[], program: string): boolean {
  if (program.includes("/")) return earlier.length > 0 || program.startsWith("/run/")
  return earlier.flat().some((word) => word.includes(program) || /\b(install|mount)\b/.test(word))
}
