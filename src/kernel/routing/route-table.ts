/** Brings ovl's routes in one table of a workload to the wanted ones. */
import { nullOnErrno } from "../../linux/errno.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import { type NetlinkSocket, route } from "../../netlink/index.ts"

/** `proto 111` in `ip route`. /etc/iproute2/rt_protos gives the number no name. */
export const OVL_PROTOCOL = 111
/** The interface has gone, is down, or has lost its address or IPv6. Its next change is reported. */
const LINK_UNUSABLE = ["ENETUNREACH", "EHOSTUNREACH", "ENETDOWN", "ENODEV", "EACCES"]
/** A kernel without IPv6. */
const NO_FAMILY = ["EOPNOTSUPP", "EAFNOSUPPORT"]

/** A default route is written with its prefix, which tells its family. */
export function specOf({ family, dst, via, index, source, metric, table, type }: route.Route): route.RouteSpec {
  const prefix = dst === "default" ? { 4: "0.0.0.0/0", 6: "::/0" }[family] : dst
  const common = { dst: prefix, metric, ...(table !== route.MAIN_TABLE && { table }) }
  if (type === "unreachable") return { ...common, type }
  return { ...common, ...(via && { via }), ...(index !== null && { index }), ...(source && { source }) }
}

/** Adds before it deletes, and replaces a route's next hop in one step. Returns a line for each change. */
export function applyRoutes(
  socket: NetlinkSocket,
  installed: readonly route.Route[],
  wanted: readonly route.RouteSpec[],
): string[] {
  const placeOf = ({ dst, metric }: route.RouteSpec) => `${dst} ${metric}`
  const surplus = new Map(installed.map(specOf).map((spec) => [placeOf(spec), spec]))
  const changes: string[] = []
  for (const spec of wanted) {
    const isRight = Bun.deepEquals(surplus.get(placeOf(spec)), spec)
    const write = () => route.replace(socket, { ...spec, protocol: OVL_PROTOCOL })
    if (!isRight && nullOnErrno([...LINK_UNUSABLE, ...NO_FAMILY], write) === null) continue
    if (!isRight) changes.push(commandOf("replace", spec))
    surplus.delete(placeOf(spec))
  }
  for (const spec of surplus.values()) {
    nullOnErrno(["ESRCH", "ENODEV"], () => route.del(socket, spec))
    changes.push(commandOf("del", spec))
  }
  return changes
}

function commandOf(verb: string, { dst, via, type, table }: route.RouteSpec): string {
  const words = [familyOf(dst) === 6 && "-6", "route", verb, type, dst, via && `via ${via}`, table && `table ${table}`]
  return `ip ${words.filter(Boolean).join(" ")}`
}
