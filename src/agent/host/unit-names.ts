/** Names by which systemd knows an installed daemon. */

export const UNIT_NAME = "ovl.service"
/** What ovl's generator writes, relative to systemd's directory of generated units. */
export const ORDER_DROP_IN = `${UNIT_NAME}.d/order.conf`
