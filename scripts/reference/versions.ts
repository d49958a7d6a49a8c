/** The page of the software that tests run, and its summary for the README. */
import { RUN_APART, SOFTWARE, type Software, UNTESTED } from "../../test/software.ts"
import { code, page, prose, table } from "./markdown.ts"

function byName(): Map<string, Software[]> {
  const sorted = SOFTWARE.toSorted((a, b) => a.version.localeCompare(b.version, "en", { numeric: true }))
  const names = new Set(SOFTWARE.map(({ name }) => name))
  return new Map([...names].map((name) => [name, sorted.filter((row) => row.name === name)]))
}

export function versionsPage(): string {
  // Two copies of a program have a probe each, and share a row.
  const copies = Map.groupBy(
    [...byName().values()].flat(),
    ({ name, version, origin }) => `${name} ${version} ${origin}`,
  )
  const rows = [...copies.values()].map((same) => {
    const { name, version, origin } = same[0]!
    const runs = same.flatMap((each) => each.runs)
    return [name, version, origin, runs.map(code).join(", ")]
  })
  const apart = RUN_APART.map(({ name, passed }) => [name, prose(passed)])
  const untested = UNTESTED.map(({ name, instead }) => [name, prose(instead)])
  return page(
    "# Tested versions",
    "The [suites and proofs](../development/tests.md) of `make test-all` run these programs, on a machine with Debian 12.\n" +
      "Debian unstable and conda-forge move on: a later run takes their newer versions, and prints them.",
    table(["Software", "Version", "From", "Run by"], rows),
    "## Run apart",
    "No package source has these programs, so `make test-all` does not repeat these runs. They took [another engine](../development/tests.md#another-docker).",
    table(["Software", "What has passed"], apart),
    "## Not run",
    table(["Software", "Instead"], untested),
  )
}

/** Such as `Docker 20.10 to 28.5`. */
export function testedRange(name: string): string {
  const versions = [
    ...new Set(
      byName()
        .get(name)!
        .map(({ version }) => version),
    ),
  ]
  return `${name} ${versions.length === 1 ? versions[0] : `${versions[0]} to ${versions.at(-1)}`}`
}
