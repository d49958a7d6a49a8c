/**
 * Parses a documentation page with commands that can be run. A `console` block has `$ command`, its output, and `(exit 2)` if the
 * exit status is not 0. On a page with several hosts, the prompt names one: `n1$ command`. In an output, `...` stands for any lines,
 * or for the rest of its line. A block such as ` ```yaml mine.yaml ` is a file that the reader creates.
 * `<!-- test: command -->` is hidden from the reader: it provides the hosts that a page presumes, or waits where a reader is slower
 * than a test. In a tutorial, every other block needs `<!-- not run: why -->` before it, so that no command on the page is untested.
 */
import { readFileSync } from "node:fs"
import { join } from "node:path"

export interface PageCommand {
  kind: "command"
  /** Line of `$ command`, from 1. */
  line: number
  /** The host that the prompt names. */
  host?: string
  text: string
  /** The output below it, `(exit N)` included. */
  output: string[]
}

export interface PageFile {
  kind: "file"
  line: number
  name: string
  text: string
}

/** A command that the reader does not see. It must succeed. */
export interface HiddenCommand {
  kind: "hidden"
  line: number
  text: string
}

export type PageStep = PageCommand | PageFile | HiddenCommand

export interface ConsolePage {
  lines: string[]
  steps: PageStep[]
  /** Reasons of the blocks that are not run. */
  notRun: string[]
}

interface Block {
  /** Index of the first line inside. */
  start: number
  info: string
  lines: string[]
}

const FENCE = /^```(.*)$/
const COMMAND = /^([\w-]+)?\$ (.*)$/
const NOT_RUN = /^<!-- not run: (\S.*) -->$/
const FILE_BLOCK = /^\w+ ([\w./-]+)$/
const HIDDEN = /^<!-- test: (\S.*) -->$/
const RUN_BY = /^<!-- run by: (\S+) -->$/m
const TUTORIAL = /^docs\/(tasks|labs)\//

type PageKind = "tutorial" | "examples"

/** The text of each page with `console` blocks, by its path in the repository. */
function sourcesOf(root: string): [string, string][] {
  return [...new Bun.Glob("docs/**/*.md").scanSync({ cwd: root })]
    .sort()
    .map((path): [string, string] => [path, readFileSync(join(root, path), "utf8")])
    .filter(([, source]) => source.includes("```console"))
}

/** The pages that need nothing but a lab, by their paths. None depends on another. */
export function readPages(root: string): Map<string, ConsolePage> {
  return new Map(
    sourcesOf(root)
      .filter(([, source]) => !RUN_BY.test(source))
      .map(([path, source]) => [path, parsePage(source, TUTORIAL.test(path) ? "tutorial" : "examples")]),
  )
}

/** The pages that need other software, each with the file that its `<!-- run by: FILE -->` names. */
export function pagesRunByOthers(root: string): [page: string, file: string][] {
  return sourcesOf(root).flatMap(([path, source]): [string, string][] => {
    const file = RUN_BY.exec(source)?.[1]
    return file ? [[path, file]] : []
  })
}

/** Throws for a block of a tutorial that can neither be run nor is marked as not run. */
export function parsePage(source: string, kind: PageKind = "tutorial"): ConsolePage {
  const lines = source.split("\n")
  const page: ConsolePage = { lines, steps: [], notRun: [] }
  for (const block of blocksOf(lines)) {
    const line = block.start + 1
    const file = FILE_BLOCK.exec(block.info)?.[1]
    const marked = NOT_RUN.exec(lines[block.start - 2] ?? "")?.[1]
    if (marked !== undefined) page.notRun.push(marked)
    else if (block.info === "console") page.steps.push(...commandsOf(block))
    else if (file) page.steps.push({ kind: "file", line, name: file, text: `${block.lines.join("\n")}\n` })
    else if (kind === "tutorial")
      throw new Error(`line ${line}: a block of "${block.info}" is neither run nor marked as not run`)
  }
  for (const [at, line] of lines.entries()) {
    const text = HIDDEN.exec(line)?.[1]
    if (text) page.steps.push({ kind: "hidden", line: at + 1, text })
  }
  page.steps.sort((a, b) => a.line - b.line)
  return page
}

function blocksOf(lines: string[]): Block[] {
  const blocks: Block[] = []
  let open: Block | null = null
  for (const [at, line] of lines.entries()) {
    const info = FENCE.exec(line)?.[1]
    if (info === undefined) open?.lines.push(line)
    else if (open === null) open = { start: at + 1, info, lines: [] }
    else {
      blocks.push(open)
      open = null
    }
  }
  if (open) throw new Error(`line ${open.start}: a block that never ends`)
  return blocks
}

function commandsOf(block: Block): PageCommand[] {
  const commands: PageCommand[] = []
  for (const [at, text] of block.lines.entries()) {
    const line = block.start + at + 1
    const command = COMMAND.exec(text)
    if (command) {
      commands.push({ kind: "command", line, host: command[1], text: command[2]!, output: [] })
      continue
    }
    const last = commands.at(-1)
    if (!last) throw new Error(`line ${line}: a console block that does not begin with a command`)
    last.output.push(text)
  }
  if (commands.length === 0) throw new Error(`line ${block.start}: a console block without a command`)
  return commands
}

/** The page with new outputs; commands that are not in the map keep theirs. */
export function withOutputs(page: ConsolePage, outputs: ReadonlyMap<PageCommand, string[]>): string {
  const lines = [...page.lines]
  // From the end, so that earlier positions stay valid.
  for (const step of page.steps.toReversed()) {
    const output = step.kind === "command" ? outputs.get(step) : undefined
    if (step.kind === "command" && output) lines.splice(step.line, step.output.length, ...output)
  }
  return lines.join("\n")
}
