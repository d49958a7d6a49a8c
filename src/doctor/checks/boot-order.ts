/** Checks that systemd starts managers of containers and guests after ovl, and guards an attached host. */
import { existsSync } from "node:fs"
import { readTextIfExists } from "../../linux/files/atomic-files.ts"
import { BOOT_GUARD_PATH, BOOT_GUARD_UNIT, ORDER_DROP_IN } from "../../agent/host/unit-names.ts"
import { type Check, ok, skipped, warning } from "../check.ts"
import { outputOf } from "../host-programs.ts"
import { ENABLED_UNIT_PATH, UNIT_NAME } from "../../linux/host/installed-service.ts"

const GENERATED = "/run/systemd/generator"

export const bootOrder: Check = {
  name: "boot order",
  run() {
    const isEnabled = existsSync(ENABLED_UNIT_PATH)
    if (!existsSync("/run/systemd/system")) return [skipped("not checked: systemd does not run")]
    if (!isEnabled) return [skipped(`not checked: ${UNIT_NAME} is not enabled`)]
    if (existsSync(BOOT_GUARD_PATH) && !existsSync(`${GENERATED}/${BOOT_GUARD_UNIT}`))
      return [
        warning(
          `${BOOT_GUARD_UNIT} is missing: during a boot, this host sends packets for a secure network unencrypted`,
          "run `ovl install`, which renews the generator ovl-order and keeps the service's options",
        ),
      ]
    if (existsSync(BOOT_GUARD_PATH) && outputOf("systemctl", ["is-failed", BOOT_GUARD_UNIT]) !== null)
      return [
        warning(
          `${BOOT_GUARD_UNIT} has failed: during a boot, this host may send packets for a secure network unencrypted`,
          `\`journalctl -u ${BOOT_GUARD_UNIT}\` says why; after the repair: \`systemctl restart ${BOOT_GUARD_UNIT}\``,
        ),
      ]
    if (readTextIfExists(`${GENERATED}/${ORDER_DROP_IN}`)?.includes("Before="))
      return [ok("managers of containers and guests start after ovl; `systemctl cat ovl` lists them")]
    return [
      warning(
        "only Docker starts after ovl: other containers and guests may find no network at a boot",
        "run `ovl install`, which adds the generator ovl-order and keeps the service's options",
      ),
    ]
  },
}
