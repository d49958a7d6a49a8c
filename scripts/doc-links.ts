/**
 * Checks the documentation: links and their anchors, paths of the repository in code spans, line lengths; and that pages
 * named in comments and messages of the sources exist.
 */
import { existsSync, readFileSync } from "node:fs"
import { dirname, join, normalize } from "node:path"

/** Longest line outside of tables and code blocks. */
const LINE_MAX_CHARS = 200
const PAGES = ["*.md", "{docs,labs,src}/**/*.md"]
/** Tests contain samples of broken references. */
const SOURCES = ["{src,scripts,test,bench}/**/!(*.test).{ts,c,sh}"]

const LINK = /\]\((?!\w+:)([^)#\s]*)(?:#([^)\s]+))?\)/g
/** In a code span; patterns and placeholders, as in `src/<folder>`, are left out. */
const REPOSITORY_PATH = /`((?:src|scripts|test|bench|docs|labs|schemas)\/[\w./-]+)`/g
/** Without the generated pages, which `staleReference` checks. */
const PAGE_NAME = /\bdocs\/(?!reference\/)[\w/-]+\.md\b/g

/** One line for each problem, such as `docs/guide/names.md:12: no heading #dns in docs/operate/host.md`. */
export function docProblems(root: string): string[] {
  const pages = filesOf(root, PAGES)
  const anchors = new Map([...pages].map(([path, text]) => [path, anchorsOf(text)]))
  const exists = (path: string) => existsSync(join(root, path))
  const problems: string[] = []
  for (const [path, text] of pages) {
    for (const { line, number } of proseLines(text)) {
      const report = (problem: string) => problems.push(`${path}:${number}: ${problem}`)
      if (line.length > LINE_MAX_CHARS && !line.startsWith("|")) report(`a line of ${line.length} characters`)
      for (const [, link = "", anchor] of line.matchAll(LINK)) {
        const target = link === "" ? path : normalize(join(dirname(path), link))
        if (!exists(target)) report(`no page ${target}`)
        else if (anchor && !anchors.get(target)?.has(anchor)) report(`no heading #${anchor} in ${target}`)
      }
      for (const [, file = ""] of line.matchAll(REPOSITORY_PATH)) if (!exists(file)) report(`no file ${file}`)
    }
  }
  for (const [path, text] of filesOf(root, SOURCES))
    for (const [page] of text.matchAll(PAGE_NAME)) if (!exists(page)) problems.push(`${path}: no page ${page}`)
  return problems
}

function filesOf(root: string, patterns: string[]): Map<string, string> {
  const paths = patterns.flatMap((pattern) => [...new Bun.Glob(pattern).scanSync({ cwd: root })].sort())
  return new Map(paths.map((path) => [path, readFileSync(join(root, path), "utf8")]))
}

/** The lines outside of code blocks, numbered from 1. */
function proseLines(text: string): { line: string; number: number }[] {
  let isCode = false
  return text.split("\n").flatMap((line, index) => {
    const isFence = line.trimStart().startsWith("```")
    if (isFence) isCode = !isCode
    return isCode || isFence ? [] : [{ line, number: index + 1 }]
  })
}

/** Anchors of the headings, as GitHub derives them; a repeated heading gets `-1`, `-2` and so on. */
function anchorsOf(text: string): Set<string> {
  const anchors = new Set<string>()
  for (const { line } of proseLines(text)) {
    const title = /^#+ (.*)$/.exec(line)?.[1]
    if (title === undefined) continue
    const slug = title
      .toLowerCase()
      .replace(/[^\p{L}\p{N} _-]/gu, "")
      .replaceAll(" ", "-")
    let anchor = slug
    for (let repeated = 1; anchors.has(anchor); repeated++) anchor = `${slug}-${repeated}`
    anchors.add(anchor)
  }
  return anchors
}
