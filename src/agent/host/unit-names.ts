/** Names by which systemd knows an installed daemon. */
import { UNIT_NAME } from "../../linux/host/installed-service.ts"

/** The drop-in file that ovl's systemd generator writes, relative to the directory of generated units. */
export const ORDER_DROP_IN = `${UNIT_NAME}.d/order.conf`
/** The generated unit that guards an attached host during a boot, and the record that the daemon keeps for that unit. */
export const BOOT_GUARD_UNIT = "ovl-guard.service"
export const BOOT_GUARD_PATH = "/etc/ovl/attached-host.json"
