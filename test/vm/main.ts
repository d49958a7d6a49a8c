/** `make vm`: runs scenarios on virtual Debian machines (docs/development/vm-scenarios.md). */
import { ovlCommand } from "../support/cluster.ts"
import { Runner } from "./runner.ts"
import { clouds, paths } from "./scenarios/clouds.ts"
import { faults } from "./scenarios/faults.ts"
import { dhcp, firewalls } from "./scenarios/host-network.ts"
import { boot, install, remove } from "./scenarios/install.ts"
import { limited } from "./scenarios/limited.ts"
import { nspawn } from "./scenarios/nspawn.ts"
import { powerCut, reboot } from "./scenarios/reboot.ts"
import { restore } from "./scenarios/restore.ts"
import { modules } from "./scenarios/modules.ts"
import { nat, secure } from "./scenarios/secure.ts"
import { rules } from "./scenarios/rules.ts"
import { services } from "./scenarios/services.ts"
import { sysctls } from "./scenarios/sysctls.ts"
import { systemd } from "./scenarios/systemd.ts"
import { certificate, clock, fullDisk, logRotation } from "./scenarios/time.ts"
import { upgrade } from "./scenarios/upgrade.ts"
import { withoutIptables } from "./scenarios/without-iptables.ts"
import { wireguard } from "./scenarios/wireguard.ts"
import { Site } from "./site.ts"
import { oneOf, runHarness, UsageError } from "../support/harness.ts"

const SCENARIOS = [
  ...[boot, install, reboot, powerCut, dhcp, firewalls, upgrade, restore, remove, secure, nat, paths, clouds],
  ...[limited, wireguard, withoutIptables, services, rules, nspawn, systemd, faults, sysctls, modules],
  ...[clock, certificate, fullDisk, logRotation],
]

const NAMES = SCENARIOS.map(({ name }) => name)

async function main(words: string[]): Promise<boolean> {
  const chosen = words.map((word) => SCENARIOS[NAMES.indexOf(oneOf(NAMES, word, "scenario"))]!)
  if (process.arch !== "x64") throw new UsageError("requires an x86-64 host")
  const site = new Site(ovlCommand()[0]!)
  try {
    const runner = new Runner(site, SCENARIOS)
    for (const scenario of chosen.length > 0 ? chosen : SCENARIOS) await runner.run(scenario)
    const { passed, failed, skipped } = runner.counts
    console.log(`${passed} passed, ${failed} failed, ${skipped} skipped`)
    return failed === 0
  } finally {
    await site.close()
  }
}

const positionals = { placeholder: "[SCENARIO...]", help: `scenarios: ${NAMES.join(" ")}` }
await runHarness({ name: "vm", options: {}, positionals, run: (_, words) => main(words) })
