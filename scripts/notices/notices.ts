/** The licences of everything in the executable, for `ovl version --licenses` and the packages. */
import { readFileSync } from "node:fs"
import { join } from "node:path"
import type { Notice } from "../../src/cli/notices.ts"
import { bundledFiles, ROOT } from "../compile.ts"
import { bundlePage } from "../page.ts"
import { packageNotices, standardText } from "./npm-packages.ts"

/** The file's name in `dist` and in the packages. */
export const NOTICES_FILE = "THIRD-PARTY-NOTICES"

/** Throws if a bundled package has no licence text. */
export async function allNotices(version: string): Promise<Notice[]> {
  const inputs = [...(await bundledFiles(join(ROOT, "src/main.ts"))), ...(await bundlePage(ROOT)).inputs]
  const own = { name: "ovl", version, license: "Apache-2.0", text: readFileSync(join(ROOT, "LICENSE"), "utf8") }
  return [own, ...runtimeNotices(), ...packageNotices(inputs)]
}

/** The npm packages of the runtime have no licence file; `bun-types` of the same release has it. */
function runtimeNotices(): Notice[] {
  const read = (path: string) => readFileSync(join(ROOT, "node_modules", path), "utf8")
  const { version } = JSON.parse(read("bun/package.json")) as { version: string }
  if (JSON.parse(read("bun-types/package.json")).version !== version)
    throw new Error(`bun-types is not version ${version}, so its licence file is not that of the runtime`)
  const own = read("bun-types/docs/project/license.mdx").replace(/^---\n.*?\n---\n+/s, "")
  const relink = `Statically linked into Bun, which is part of ovl's executable. To use ovl with a changed version of it:

1. Get Bun's sources: https://github.com/oven-sh/bun, tag bun-v${version}. They name the library's revision.
2. Build Bun with the changed library, as Bun's notice above describes.
3. In ovl's scripts/compile.ts, remove the line "trim: true", which only a release of Bun supports.
4. In ovl's sources, run: make build && rm dist/ovl && /path/to/your/bun scripts/build.ts
   The new dist/ovl contains the Bun that ran the script.
`
  return [
    {
      name: "Bun",
      version,
      license: "MIT",
      text: `${own}\nThe standard terms of the MIT License:\n\n${standardText("MIT")}`,
    },
    {
      name: "JavaScriptCore and WebKit",
      version: null,
      license: "LGPL-2.0",
      text: `${relink}\n${standardText("LGPL-2")}`,
    },
    { name: "tinycc", version: null, license: "LGPL-2.1", text: `${relink}\n${standardText("LGPL-2.1")}` },
  ]
}
