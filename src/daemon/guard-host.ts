/** `ovl __guard-host`, which systemd runs at a boot before the network is configured. */
import { readBootGuardRecord } from "../agent/endpoints/boot-guard.ts"
import { BOOT_GUARD_PATH } from "../agent/host/unit-names.ts"
import { addMissingMemberGuard } from "../kernel/firewall/member-guard.ts"

export function guardHost(): number {
  const members = readBootGuardRecord(BOOT_GUARD_PATH)
  if (members.length > 0) addMissingMemberGuard(members)
  return 0
}
