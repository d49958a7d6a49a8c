/**
 * Generates pages of `docs/reference/` from the tables of commands, codes, events and container options. The pages do not depend
 * on time, machine or version, so `make check` can compare them. `make reference` writes them, and the kinds of the codes.
 */
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { ROOT } from "./compile.ts"
import { commandPages, indexPage } from "./reference/commands.ts"
import { configurationPage } from "./reference/configuration.ts"
import { containerOptionsPage } from "./reference/container-options.ts"
import { codeTables } from "./reference/code-tables.ts"
import { errorsPage, eventsPage } from "./reference/tables.ts"
import { versionsPage } from "./reference/versions.ts"

const FOLDER = "docs/reference"

/** It has only generated pages. Beside it, the reference also has written ones. */
const COMMANDS = "commands"

/** The pages by their path in the folder. */
export function referencePages(): Map<string, string> {
  const pages = new Map([...commandPages()].map(([file, text]) => [`${COMMANDS}/${file}`, text]))
  pages.set(`${COMMANDS}/README.md`, indexPage())
  pages.set("configuration.md", configurationPage())
  pages.set("container-options.md", containerOptionsPage())
  pages.set("errors.md", errorsPage())
  pages.set("events.md", eventsPage())
  pages.set("versions.md", versionsPage())
  return pages
}

/** A line for each page that is missing, out of date or left over. */
export function staleReference(root: string): string[] {
  const folder = join(root, FOLDER)
  const pages = referencePages()
  const stale = [...pages].flatMap(([name, text]) => {
    if (!existsSync(join(folder, name))) return [`${FOLDER}/${name}: missing`]
    return readFileSync(join(folder, name), "utf8") === text ? [] : [`${FOLDER}/${name}: not up to date`]
  })
  const foreign = leftOver(folder, pages).map((name) => `${FOLDER}/${name}: no longer generated`)
  const found = [...stale, ...foreign]
  return found.length > 0 ? [...found, "run `make reference` to update these pages"] : []
}

function leftOver(folder: string, pages: ReadonlyMap<string, string>): string[] {
  const files = existsSync(join(folder, COMMANDS)) ? readdirSync(join(folder, COMMANDS)) : []
  return files.map((file) => `${COMMANDS}/${file}`).filter((name) => !pages.has(name))
}

/** Returns a line for each generated table of codes that differs from the codes' rows. */
export function staleCodeTables(root: string): string[] {
  const stale = [...codeTables()].filter(([path, text]) => readFileSync(join(root, path), "utf8") !== text)
  return stale.map(([path]) => `${path}: not up to date; run \`make reference\``)
}

function writeReference(root: string): void {
  const folder = join(root, FOLDER)
  const pages = referencePages()
  mkdirSync(join(folder, COMMANDS), { recursive: true })
  for (const name of leftOver(folder, pages)) rmSync(join(folder, name))
  for (const [name, text] of pages) writeFileSync(join(folder, name), text)
  for (const [path, text] of codeTables()) writeFileSync(join(root, path), text)
  console.log(`${FOLDER}: ${pages.size} pages`)
}

if (import.meta.main) writeReference(ROOT)
