/** The software bill of materials, in CycloneDX 1.6. It has the components of the licence notices, which the bundler has read. */
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import type { Notice } from "../../src/cli/notices.ts"
import { ROOT } from "../compile.ts"
import { readLockfile } from "../lockfile.ts"
import type { Release } from "./release.ts"

export const SBOM_SUFFIX = ".cdx.json"

/** Writes `ovl-VERSION.cdx.json` into `directory` and returns its name. The components are the same on every platform. */
export function sbom({ version, epoch, notices }: Omit<Release, "platform" | "program">, directory: string): string {
  const own = { ...component(notices.find(({ name }) => name === "ovl")!), type: "application" }
  const components = notices
    .filter(({ name }) => name !== "ovl")
    .map((notice) => ({ ...component(notice), ...npmIdentity(notice) }))
  const references = components.map((each) => each["bom-ref"])
  const document = {
    bomFormat: "CycloneDX",
    specVersion: "1.6",
    version: 1,
    metadata: { timestamp: new Date(epoch * 1000).toISOString(), component: own },
    components,
    dependencies: [{ ref: own["bom-ref"], dependsOn: references }],
    // Bun comes prebuilt, and has further libraries inside.
    compositions: [{ aggregate: "incomplete", assemblies: references.filter((each) => each.startsWith("Bun@")) }],
  }
  const file = `ovl-${version}${SBOM_SUFFIX}`
  writeFileSync(join(directory, file), `${JSON.stringify(document, null, 2)}\n`)
  return file
}

function component({ name, version, license }: Notice) {
  return {
    type: "library",
    "bom-ref": version === null ? name : `${name}@${version}`,
    name,
    version: version ?? undefined,
    licenses: [license.includes(" ") ? { expression: license } : { license: { id: license } }],
  }
}

/** Returns the package URL, by which scanners find advisories, and the digest of npm's archive. Null for native code. */
function npmIdentity({ name, version }: Notice) {
  if (version === null) return null
  const npmName = name.toLowerCase()
  const locked = Object.entries(readLockfile(ROOT).packages).find(
    ([path, entry]) => path.endsWith(`node_modules/${npmName}`) && entry.version === version,
  )
  const digest = locked?.[1].integrity?.match(/^sha512-(.+)$/)?.[1]
  if (digest === undefined) throw new Error(`package-lock.json: ${npmName}@${version} is bundled and has no digest`)
  return {
    purl: `pkg:npm/${npmName.replace("@", "%40")}@${version}`,
    hashes: [{ alg: "SHA-512", content: Buffer.from(digest, "base64").toString("hex") }],
  }
}
