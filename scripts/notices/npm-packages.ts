/** Notices of the npm packages that a bundler has read, and of the native code in them. */
import { readdirSync, readFileSync } from "node:fs"
import { join } from "node:path"
import type { Notice } from "../../src/cli/notices.ts"

const PACKAGE_FOLDER = /^.*\/node_modules\/(?:@[^/]+\/)?[^/]+/
const LICENSE_FILE = /^(licen[sc]e|copying)/i
/** Must be passed on too, but grants nothing. */
const NOTICE_FILE = /^(notice|copyright)/i

/** A standard licence text that is kept in `licenses`. */
export function standardText(name: "MIT" | "LGPL-2" | "LGPL-2.1"): string {
  return readFileSync(join(import.meta.dir, "../../licenses", name), "utf8")
}

/** `inputs` are absolute paths. Throws if a package has no licence text. */
export function packageNotices(inputs: readonly string[]): Notice[] {
  const folders = new Set(inputs.flatMap((path) => PACKAGE_FOLDER.exec(path) ?? []))
  const notices = [...folders].flatMap((folder) => {
    const notice = packageNotice(folder)
    return notice.name === "lmdb" ? [notice, ...lmdbAddonNotices(folder)] : [notice]
  })
  const byRelease = new Map(notices.map((notice) => [`${notice.name.toLowerCase()} ${notice.version}`, notice]))
  return [...byRelease.keys()].sort().map((release) => byRelease.get(release)!)
}

function packageNotice(folder: string): Notice {
  const { name, version, license } = JSON.parse(readFileSync(join(folder, "package.json"), "utf8"))
  const release = `${name}@${version}`
  if (typeof license !== "string") throw new Error(`${release} is bundled and its package.json names no licence`)
  const text = licenseText(folder)
  if (text === null) throw new Error(`${release} is bundled and has no licence text in ${folder}`)
  return { name, version, license, text }
}

function licenseText(folder: string): string | null {
  const files = readdirSync(folder, { withFileTypes: true }).filter((entry) => entry.isFile())
  const names = files.map(({ name }) => name).sort()
  const texts = (pattern: RegExp) =>
    names.filter((name) => pattern.test(name)).map((name) => readFileSync(join(folder, name), "utf8"))
  const licenses = texts(LICENSE_FILE).filter((text) => text.trim() !== "")
  return licenses.length === 0 ? null : [...texts(NOTICE_FILE), ...licenses].join("\n")
}

/** What `binding.gyp` of the package compiles into its addon. */
function lmdbAddonNotices(folder: string): Notice[] {
  const library = (name: string, license: string, path: string): Notice => {
    const text = licenseText(join(folder, "dependencies", path))
    if (text === null) throw new Error(`${name} is bundled and has no licence text in ${folder}`)
    return { name, version: null, license, text: `Compiled into the addon of the npm package lmdb.\n\n${text}` }
  }
  return [
    library("LMDB", "OLDAP-2.8", "lmdb/libraries/liblmdb"),
    library("LZ4", "BSD-2-Clause", "lz4/lib"),
    packageNotice(join(folder, "../node-addon-api")),
  ]
}
