/**
 * Writes the data of clusters that a release made into `test/compat/testdata/VERSION`, and for the last release its
 * surface. Needed once for a release, after its commit has been put into `test/compat/released.ts`; needs root.
 *
 *   bun scripts/released-fixtures.ts VERSION [surface|data|tenant|routing|rotations|names|settings]
 */
import { mkdirSync, writeFileSync } from "node:fs"
import { writeFixture } from "../test/compat/cluster-fixture.ts"
import { RELEASES_WITH_ROUTING, writeRoutingFixture, writeRotationFixture } from "../test/compat/routing-fixture.ts"
import { ROTATION_STEPS } from "../test/compat/interrupted-rotation.ts"
import { fixturesOf, SURFACE_FILE } from "../test/compat/fixtures.ts"
import { RELEASES_WITH_NAMES, writeNameFixture } from "../test/compat/names-fixture.ts"
import { LAST_RELEASE, RELEASES, releasedProgram } from "../test/compat/released.ts"
import { RELEASES_WITH_SETTINGS, writeSettingsFixture } from "../test/compat/settings-fixture.ts"
import { surfaceOf } from "../test/compat/surface.ts"
import { RELEASES_WITH_TENANTS, writeTenantFixture } from "../test/compat/tenant-fixture.ts"

const [version, part] = process.argv.slice(2)
const release = RELEASES.find((each) => each === version)
if (!release)
  throw new Error(
    `usage: released-fixtures.ts ${RELEASES.join("|")} [surface|data|tenant|routing|rotations|names|settings]`,
  )
const released = releasedProgram(release)
if ("missing" in released) throw new Error(released.missing)
mkdirSync(fixturesOf(release), { recursive: true })
const isWanted = (name: string) => part === undefined || part === name
if (isWanted("surface") && release === LAST_RELEASE) {
  const facts = await surfaceOf(released.path, [])
  writeFileSync(SURFACE_FILE, `${facts.join("\n")}\n`)
  console.log(`surface.txt: ${facts.length} facts`)
}
if (isWanted("data")) await writeFixture(release, released.path)
if (isWanted("tenant") && RELEASES_WITH_TENANTS.includes(release)) await writeTenantFixture(release, released.path)
if (isWanted("routing") && RELEASES_WITH_ROUTING.includes(release)) await writeRoutingFixture(release, released.path)
if (isWanted("rotations") && RELEASES_WITH_ROUTING.includes(release))
  for (const step of ROTATION_STEPS) await writeRotationFixture(release, released.path, step)
if (isWanted("names") && RELEASES_WITH_NAMES.includes(release)) await writeNameFixture(release, released.path)
if (isWanted("settings") && RELEASES_WITH_SETTINGS.includes(release)) await writeSettingsFixture(release, released.path)
process.exit()
