/** The scenarios of `make vm`, in the order of a whole run. */
import { cloudInit } from "./scenarios/cloud-init.ts"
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
import { smallHost } from "./scenarios/small-host.ts"
import { sysctls } from "./scenarios/sysctls.ts"
import { systemd } from "./scenarios/systemd.ts"
import { certificate, clock, fullDisk, logRotation } from "./scenarios/time.ts"
import { tunnelCost } from "./scenarios/tunnel-cost.ts"
import { ubuntu } from "./scenarios/ubuntu.ts"
import { upgrade } from "./scenarios/upgrade.ts"
import { withoutIptables } from "./scenarios/without-iptables.ts"
import { wireguard } from "./scenarios/wireguard.ts"

export const SCENARIOS = [
  ...[boot, install, reboot, powerCut, dhcp, firewalls, upgrade, restore, remove, secure, nat, paths, clouds],
  ...[limited, wireguard, tunnelCost, withoutIptables, services, rules, nspawn, systemd, faults, sysctls, modules],
  ...[clock, certificate, fullDisk, logRotation, cloudInit, ubuntu, smallHost],
]
