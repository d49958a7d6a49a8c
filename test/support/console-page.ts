/**
 * Parses a documentation page with commands that can be run. A `console` block has `$ command`, its output, and `(exit 2)` if the
 * exit status is not 0. On a page with several hosts, the prompt names one: `n1$ command`.
 * A block such as ` ```yaml mine.yaml ` is a file that the reader creates. In a tutorial,
 * every other block needs `<!-- not run: why -->` before it, so that no command on the page is untested.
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

export type PageStep = PageCommand | PageFile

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
const FILE_BLOCK = /^yaml ([\w.-]+)$/

type PageKind = "tutorial" | "examples"

/** The page with `console` blocks that needs container engines: `make test SUITE=containers` runs it. */
export const DOCKER_PAGE = "docs/integrations/docker.md"

/** The other pages with `console` blocks. They run in one shell in this order, so a page may use the lab of an earlier one. */
const PAGES: Record<string, PageKind> = {
  "docs/guide/first-day.md": "tutorial",
  "docs/guide/labs.md": "tutorial",
  "docs/guide/trace.md": "examples",
  "docs/guide/flows.md": "examples",
  "docs/guide/host-member.md": "examples",
  "docs/guide/close-a-network.md": "tutorial",
  "docs/guide/failures.md": "tutorial",
  "docs/guide/routing.md": "tutorial",
  "docs/guide/faults.md": "examples",
  "docs/guide/sites.md": "tutorial",
  "docs/guide/home.md": "tutorial",
  "docs/guide/apply.md": "tutorial",
  "docs/guide/tenants.md": "tutorial",
  "docs/operate/lost-access.md": "tutorial",
  "docs/operate/troubleshooting.md": "examples",
  "docs/operate/install.md": "examples",
  "docs/operate/configuration.md": "examples",
}

/** The pages by their paths in the repository, in the order in which they run. */
export function readPages(root: string): Map<string, ConsolePage> {
  return new Map(
    Object.entries(PAGES).map(([path, kind]) => [path, parsePage(readFileSync(join(root, path), "utf8"), kind)]),
  )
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
