/**
 * Writes `test/compat/testdata/VERSION`: what a release offers, and the data of a cluster that it made. Needed once for
 * a release, after its commit has been put into `test/compat/released.ts`; needs root.
 *
 *   bun scripts/released-fixtures.ts VERSION [surface|data]
 */
import { mkdirSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { writeFixture } from "../test/compat/cluster-fixture.ts"
import { fixturesOf, RELEASES, releasedProgram } from "../test/compat/released.ts"
import { surfaceOf } from "../test/compat/surface.ts"

const [version, part] = process.argv.slice(2)
const release = RELEASES.find((each) => each === version)
if (!release) throw new Error(`usage: released-fixtures.ts ${RELEASES.join("|")} [surface|data]`)
const released = releasedProgram(release)
if ("missing" in released) throw new Error(released.missing)
const folder = fixturesOf(release)
mkdirSync(folder, { recursive: true })
if (part !== "data") {
  const facts = await surfaceOf(released.path, [])
  writeFileSync(join(folder, "surface.txt"), `${facts.join("\n")}\n`)
  console.log(`surface.txt: ${facts.length} facts`)
}
if (part !== "surface") await writeFixture(release, released.path)
process.exit()
