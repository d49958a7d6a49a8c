/**
 * Runs scenarios on virtual Debian machines: docs/development/vm-scenarios.md.
 *
 *     bun scripts/vm.ts [SCENARIO...]
 *
 * The exit status is 0 if every check passed, 1 if one failed, 2 for a usage error.
 */
import { ovlCommand } from "../support/cluster.ts"
import { Runner } from "./runner.ts"
import { dhcp, firewalls } from "./scenarios/host-network.ts"
import { boot, install, remove } from "./scenarios/install.ts"
import { nspawn } from "./scenarios/nspawn.ts"
import { powerCut, reboot } from "./scenarios/reboot.ts"
import { restore } from "./scenarios/restore.ts"
import { nat, secure } from "./scenarios/secure.ts"
import { systemd } from "./scenarios/systemd.ts"
import { certificate, clock, fullDisk, logRotation } from "./scenarios/time.ts"
import { upgrade } from "./scenarios/upgrade.ts"
import { Site } from "./site.ts"

const SCENARIOS = [
  ...[boot, install, reboot, powerCut, dhcp, firewalls, upgrade, restore, remove, secure, nat, nspawn],
  ...[systemd, clock, certificate, fullDisk, logRotation],
]

function usageError(message: string): never {
  console.error(`vm: ${message}\nscenarios: ${SCENARIOS.map(({ name }) => name).join(" ")}`)
  process.exit(2)
}

const chosen = process.argv
  .slice(2)
  .map((word) => SCENARIOS.find(({ name }) => name === word) ?? usageError(`no scenario ${word}`))
if (process.arch !== "x64") usageError("requires an x86-64 host")

const site = new Site(ovlCommand()[0]!)
try {
  const runner = new Runner(site, SCENARIOS)
  for (const scenario of chosen.length > 0 ? chosen : SCENARIOS) await runner.run(scenario)
  const { passed, failed, skipped } = runner.counts
  console.log(`${passed} passed, ${failed} failed, ${skipped} skipped`)
  process.exitCode = failed === 0 ? 0 : 1
} finally {
  await site.close()
}
