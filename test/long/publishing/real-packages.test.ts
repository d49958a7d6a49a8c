/** A release of the real packages, which `make test SUITE=publishing` builds first. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { join } from "node:path"
import { version } from "../../../package.json"
import { ROOT } from "../../support/environment.ts"
import { run } from "../../support/host.ts"
import { INSTALL, Publisher, SET_UP_TIMEOUT_MS } from "../../support/publisher.ts"
import { FROM_REPOSITORY, installedVersion, KINDS, shell, startHost } from "./hosts.ts"

const CHECKERS = join(ROOT, ".cache/release-checkers/bin")
const VALIDATE_SBOM = `
import sys
from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator
print(JsonStrictValidator(SchemaVersion.V1_6).validate_str(open(sys.argv[1]).read()) or "valid")`

let publisher: Publisher
beforeAll(() => {
  publisher = new Publisher()
  publisher.publish(publisher.release(join(ROOT, "dist"), publisher.createKey("publisher")))
}, SET_UP_TIMEOUT_MS)
afterAll(() => publisher.close())

test.each([
  ...KINDS.map((kind) => ["install.sh", kind, INSTALL] as const),
  ["apt", "deb", FROM_REPOSITORY.deb],
  ["dnf", "rpm", FROM_REPOSITORY.rpm],
] as const)("%s installs the %s, whose executable runs", async (_way, kind, command) => {
  const host = await startHost(publisher, kind)
  try {
    expect(shell(host, command)).toMatchObject({ status: 0 })
    expect(installedVersion(host)).toBe(version)
  } finally {
    await host.close()
  }
})

test("CycloneDX's own validator accepts the SBOM", () => {
  const sbom = join(publisher.served, `ovl-${version}.cdx.json`)
  expect(run([join(CHECKERS, "python"), "-c", VALIDATE_SBOM, sbom])).toBe("valid\n")
})

test("shellcheck finds nothing in install.sh", () => {
  expect(run([join(CHECKERS, "shellcheck"), join(publisher.served, "install.sh")])).toBe("")
})
