/**
 * Builds `dist/ovl` if its inputs have changed. A hash of the sources, locked packages, runtime and commit is stored
 * next to it, once the new executable has opened a store.
 */
import { chmodSync, existsSync, mkdirSync, readFileSync, renameSync, rmSync, statSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { noticesText } from "../src/cli/notices.ts"
import { checkProgram } from "./check-program.ts"
import { compile, ROOT } from "./compile.ts"
import { programConstants } from "./constants.ts"
import { currentCommit } from "./git.ts"
import { allNotices, NOTICES_FILE } from "./notices/notices.ts"
import { giveToTreeOwner } from "./tree-owner.ts"

const OUTFILE = join(ROOT, "dist/ovl")
/** For the package that npm makes from a clone. */
const NOTICES = join(ROOT, "dist", NOTICES_FILE)
const STAMP = join(ROOT, "dist/.ovl-inputs")

function isInput(path: string): boolean {
  return !path.endsWith(".test.ts") && !path.includes("/testdata/")
}

/** A hash over everything that decides what the executable contains. */
function inputsHash(commit: string): string {
  const files = [...new Bun.Glob("src/**/*").scanSync({ cwd: ROOT })].filter(isInput)
  files.push(
    ...new Bun.Glob("scripts/notices/*").scanSync({ cwd: ROOT }),
    ...new Bun.Glob("licenses/*").scanSync({ cwd: ROOT }),
    "LICENSE",
    "labs/red-green.yaml",
    "package.json",
    "package-lock.json",
    "tsconfig.json",
    "scripts/build.ts",
    "scripts/bytecode.order",
    "scripts/check-program.ts",
    "scripts/compile.ts",
    "scripts/constants.ts",
    "scripts/elf.ts",
    "scripts/page.ts",
    "scripts/runtime-variables.ts",
  )
  const hash = new Bun.CryptoHasher("sha256")
  hash.update(`${Bun.version} ${process.arch} ${commit}\n`)
  for (const file of files.sort()) {
    const content = readFileSync(join(ROOT, file))
    hash.update(`${file} ${content.length}\n`)
    hash.update(content)
  }
  return hash.digest("hex")
}

async function main(): Promise<void> {
  const commit = currentCommit(ROOT)
  const inputs = inputsHash(commit)
  if ([OUTFILE, NOTICES, STAMP].every(existsSync) && readFileSync(STAMP, "utf8") === inputs) {
    console.log("build: dist/ovl is up to date")
    return
  }
  const started = performance.now()
  mkdirSync(join(ROOT, "dist"), { recursive: true })
  rmSync(STAMP, { force: true })
  const { version } = JSON.parse(readFileSync(join(ROOT, "package.json"), "utf8")) as { version: string }
  const notices = await allNotices(version)
  // Build under a temporary name and rename: a daemon running from dist/ovl keeps its file, and an interrupted or
  // failed build leaves the old one.
  const fresh = `${OUTFILE}.${process.pid}`
  try {
    await compile({
      entry: join(ROOT, "src/main.ts"),
      outfile: fresh,
      constants: await programConstants(version, commit, notices),
    })
    chmodSync(fresh, 0o755)
    checkProgram(fresh)
    renameSync(fresh, OUTFILE)
  } finally {
    rmSync(fresh, { force: true })
  }
  writeFileSync(NOTICES, noticesText(notices))
  writeFileSync(STAMP, inputs)
  giveToTreeOwner(ROOT, [join(ROOT, "dist"), OUTFILE, NOTICES, STAMP])
  const megabytes = Math.round(statSync(OUTFILE).size / 1e6)
  console.log(`build: dist/ovl, ${megabytes} MB, ${Math.round(performance.now() - started)} ms`)
}

try {
  await main()
} catch (error) {
  console.error(`build: dist/ovl: ${error instanceof Error ? error.message : error}`)
  if ((error as NodeJS.ErrnoException).code === "EACCES")
    console.error("hint: root owns files in dist: sudo chown -R $(id -u) dist")
  process.exit(1)
}
