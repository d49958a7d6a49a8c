/**
 * Finds the files on which the result of a step of `make test-all` depends (docs/development/proofs.md).
 *
 * The program and the settings of its build are inputs of each step. Any other file is an input only of the steps that
 * reach it: by an import, or by a path that a reached file names.
 */
import { existsSync, readFileSync } from "node:fs"
import { join, posix } from "node:path"
import { projectFiles } from "./project-files.ts"

/** The hash of each input, by its path or another name. */
export type Inputs = Record<string, string>

const SOURCE = /^src\//
const TEST_OF_A_SOURCE = /\.test\.tsx?$|\/testdata\/|\.md$/
/** Tools read these files without being told to. npm runs the script `prepare` of package.json. */
const SETTINGS_OF_THE_BUILD =
  /^(Makefile|LICENSE|licenses\/.*|package(-lock)?\.json|\.npmrc|bunfig\.toml|tsconfig\.json|scripts\/prepare\.sh)$/
/** The tables of all steps, of which a step has its own rows as inputs, and the checks, which are a step of their own. */
const NOT_FOLLOWED = ["test/suites.ts", "test/software.ts", "test/features.ts", "scripts/check.ts"]
/** These words name a folder of the project only by chance. */
const TOO_COMMON = ["test", "src", "scripts", "bench", "docs"]
const TYPESCRIPT = /\.tsx?$/
const TEST_OR_PAGE = /\.test\.tsx?$|\.md$/
const TESTED_PAGE = /^(docs\/|test\/|README\.md$)/
/** A path, or the constant end of a path in a template. */
const PATH_WORD = /[\w.@-]+(?:\/[\w.@-]+)*/g
const STRING_LITERAL = /"(?:[^"\\\n]|\\.)*"|'(?:[^'\\\n]|\\.)*'|`(?:[^`\\]|\\.)*`/gs
/** Code blocks, comments, headings, rows of tables and inline code: what tests run or compare. */
const TESTED_PARTS_OF_A_PAGE = /^ *```.*?^ *```|<!--.*?-->|^[|#][^\n]*|`[^`\n]+`/gms
const HASH_DIGITS = 16

export function hashOf(content: string | Uint8Array): string {
  return new Bun.CryptoHasher("sha256").update(content).digest("hex").slice(0, HASH_DIGITS)
}

/** Reads each file of the project at most once. Create a new instance to see later changes. */
export class ProjectSnapshot {
  readonly #root: string
  readonly #files: ReadonlySet<string>
  readonly #byName: ReadonlyMap<string, string[]>
  /** Each file is listed under all folders above it. */
  readonly #byFolder = new Map<string, string[]>()
  readonly #hashes = new Map<string, string>()
  readonly #references = new Map<string, string[]>()

  constructor(root: string) {
    this.#root = root
    this.#files = new Set(projectFiles(root))
    this.#byName = Map.groupBy(this.#files, (path) => posix.basename(path))
    for (const path of this.#files)
      for (const folder of foldersOf(path)) this.#byFolder.getOrInsert(folder, []).push(path)
  }

  /** Every file of the project, pages with their prose. */
  allInputs(): Inputs {
    return Object.fromEntries([...this.#files].map((path) => [path, hashOf(this.#read(path))]))
  }

  /** The inputs of a step that runs the files `entries` and the shell text `commands`. */
  inputsOf(entries: readonly string[], commands: string): Inputs {
    const reached = new Set([...entries, ...this.#filesNamedIn(commands, ".")])
    // The loop also visits the paths that it adds.
    for (const path of reached) for (const next of this.#referencesOf(path)) reached.add(next)
    const inputs = [...this.#files].filter((path) => reached.has(path) || isInputOfAll(path))
    return Object.fromEntries(inputs.map((path) => [path, this.#hash(path)]))
  }

  /** A file that was removed since the listing counts as empty. */
  #read(path: string): Buffer {
    const file = join(this.#root, path)
    return existsSync(file) ? readFileSync(file) : Buffer.alloc(0)
  }

  #hash(path: string): string {
    return this.#hashes.getOrInsertComputed(path, () => {
      const content = this.#read(path)
      return hashOf(path.endsWith(".md") ? testedPartsOf(content.toString()) : content)
    })
  }

  #referencesOf(path: string): string[] {
    return this.#references.getOrInsertComputed(path, () =>
      isInputOfAll(path) ? [] : this.#findReferences(path).filter((each) => !NOT_FOLLOWED.includes(each)),
    )
  }

  #findReferences(path: string): string[] {
    const folder = posix.dirname(path)
    const text = () => this.#read(path).toString()
    if (/\.(sh|yaml)$/.test(path)) return this.#filesNamedIn(text().replaceAll(/^\s*#.*$/gm, ""), folder)
    if (path.endsWith(".md"))
      return this.#filesNamedIn(testedPartsOf(text()), folder).filter((each) => each.startsWith("labs/"))
    if (!TYPESCRIPT.test(path)) return []

    // The transpiler removes comments and imports of types, which do not change what a test does.
    const transpiler = new Bun.Transpiler({ loader: path.endsWith("x") ? "tsx" : "ts" })
    const literals = transpiler.transformSync(text()).match(STRING_LITERAL)?.join(" ") ?? ""
    const named = this.#filesNamedIn(literals, folder)
    const below = this.#filesInFoldersNamedIn(literals, folder)
    // Only tests run pages. Other code copies pages into packages, or writes figures into them.
    const isRead = (each: string) => !each.endsWith(".md") || (path.startsWith("test/") && TESTED_PAGE.test(each))
    // The test runner names the folders of tests only to order them.
    const isUsed = (each: string) => !path.startsWith("scripts/") || each.startsWith("scripts/")
    return [...named.filter(isRead), ...below.filter(isUsed)]
  }

  /** A word names the file at that path from `folder` or from the root, or, outside `src`, each file whose path ends with it. */
  #filesNamedIn(text: string, folder: string): string[] {
    return wordsOf(text).flatMap((word) => {
      const exact = pathsFor(word, folder).filter((path) => this.#files.has(path))
      if (exact.length > 0 || folder.startsWith("src")) return exact
      const sameName = word.includes(".") ? (this.#byName.get(posix.basename(word)) ?? []) : []
      return sameName.filter((path) => path.endsWith(`/${word}`))
    })
  }

  /** Tests and pages are left out: they count only where a suite or a path names them. */
  #filesInFoldersNamedIn(text: string, folder: string): string[] {
    const named = new Set(wordsOf(text).flatMap((word) => pathsFor(word, folder)))
    for (const word of TOO_COMMON) named.delete(word)
    named.delete(folder)
    return [...named].flatMap((each) => this.#byFolder.get(each) ?? []).filter((path) => !TEST_OR_PAGE.test(path))
  }
}

function isInputOfAll(path: string): boolean {
  return SETTINGS_OF_THE_BUILD.test(path) || (SOURCE.test(path) && !TEST_OF_A_SOURCE.test(path))
}

function testedPartsOf(page: string): string {
  return page.match(TESTED_PARTS_OF_A_PAGE)?.join("\n") ?? ""
}

/** The name of a shell variable is no part of the path that follows it, as in `$root/scripts`. */
function wordsOf(text: string): string[] {
  return [...new Set(text.replaceAll(/\$\w+/g, " ").match(PATH_WORD))]
}

/** The paths that `word` may mean. After `${import.meta.dir}` a path starts at the folder, after `${ROOT}` at the root. */
function pathsFor(word: string, folder: string): string[] {
  return [posix.join(folder, word), posix.normalize(word)]
}

/** `a/b/c` is in `a` and `a/b`. */
function foldersOf(path: string): string[] {
  return [...path.matchAll(/\//g)].map(({ index }) => path.slice(0, index))
}
