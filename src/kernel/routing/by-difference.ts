/** Corrects ovl's routes and routing rules in a workload's namespace. Each function returns a line for each change. */
import { nullOnErrno } from "../../linux/errno.ts"
import type { Family } from "../../model/addresses/ip.ts"
import { type NetlinkSocket, route, rule } from "../../netlink/index.ts"
import { FAMILIES } from "../../packets/fields.ts"

export const ROUTES_TABLE = 4790
/** `proto 111` marks ovl's rules. /etc/iproute2/rt_protos gives the number no name. */
export const OVL_PROTOCOL = 111
/**
 * The errors that mean that the interface is gone, is down, or has lost its address or IPv6. They are ignored, since
 * the interface's next change is reported.
 */
const LINK_UNUSABLE = ["ENETUNREACH", "EHOSTUNREACH", "ENETDOWN", "ENODEV", "EACCES"]
/** The errors of a kernel without IPv6. */
const NO_FAMILY = ["EOPNOTSUPP", "EAFNOSUPPORT"]

export type OwnRule = rule.RuleSpec & { family: Family }

/** Converts an installed route into a spec. A default route gets an explicit prefix, which tells its family. */
function specOf({ family, dst, via, index, source, metric, table, type, mtu }: route.KernelRoute): route.RouteSpec {
  const common = { dst: dst === "default" ? { 4: "0.0.0.0/0", 6: "::/0" }[family] : dst, metric, table }
  if (type === "unreachable") return { ...common, type }
  return { ...common, via: via ?? undefined, index: index ?? undefined, source: source ?? undefined, mtu }
}

/**
 * Adds the wanted routes, by default to ROUTES_TABLE, calls `between`, and then deletes the other installed routes. A
 * next hop is replaced in one step.
 */
export function applyRoutes(
  socket: NetlinkSocket,
  installed: readonly route.KernelRoute[],
  wanted: readonly route.RouteSpec[],
  between: () => void,
): string[] {
  const placeOf = ({ dst, metric, table }: route.RouteSpec) => `${dst} ${metric} ${table}`
  const surplus = new Map(installed.map(specOf).map((spec) => [placeOf(spec), spec]))
  const changes: string[] = []
  for (const spec of wanted.map((each) => ({ table: ROUTES_TABLE, ...each }))) {
    if (!Bun.deepEquals(surplus.get(placeOf(spec)), spec)) {
      const write = () => route.replace(socket, spec)
      if (nullOnErrno([...LINK_UNUSABLE, ...NO_FAMILY], write) === null) continue
      changes.push(commandOf("replace", spec))
    }
    surplus.delete(placeOf(spec))
  }
  between()
  for (const spec of surplus.values()) {
    nullOnErrno(["ESRCH", "ENODEV"], () => route.del(socket, spec))
    changes.push(commandOf("del", spec))
  }
  return changes
}

function commandOf(verb: string, { dst, via, type, table }: route.RouteSpec): string {
  return ["ip route", verb, type, dst, via && `via ${via}`, "table", table].filter(Boolean).join(" ")
}

/** Adds the missing routing rules in the given order, and then deletes the surplus rules in reverse order. */
export function applyRules(socket: NetlinkSocket, rules: readonly OwnRule[]): string[] {
  const wanted = rules.map((each) => ({ ...each, protocol: OVL_PROTOCOL }))
  const installed = FAMILIES.flatMap((family) => ownRules(socket, family))
  const isDone = (change: typeof rule.add, harmless: string) => (each: OwnRule) =>
    nullOnErrno([harmless, "EAFNOSUPPORT"], () => change(socket, each)) !== null
  const added = onlyIn(wanted, installed).filter(isDone(rule.add, "EEXIST"))
  const deleted = onlyIn(installed, wanted).reverse().filter(isDone(rule.del, "ENOENT"))
  return [
    ...added.map(({ priority }) => `ip rule add priority ${priority}`),
    ...deleted.map(({ priority }) => `ip rule del priority ${priority}`),
  ]
}

/** Returns the rules of `all` that `others` lacks. */
export function onlyIn(all: readonly OwnRule[], others: readonly OwnRule[]): OwnRule[] {
  const keyOf = (one: OwnRule) => JSON.stringify(one, Object.keys(one).sort())
  const known = new Set(others.map(keyOf))
  return all.filter((one) => !known.has(keyOf(one)))
}

function ownRules(socket: NetlinkSocket, family: Family): OwnRule[] {
  const own = rule.list(socket, family).filter(({ protocol }) => protocol === OVL_PROTOCOL)
  return own.map((found) => ruleSpecOf(found, family))
}

/** Converts an installed rule into the spec that adds or deletes it. */
export function ruleSpecOf(found: rule.Rule, family: Family): OwnRule {
  const { table, priority, device, source, dst, mark, mask, udpSourcePorts, suppressPrefix, protocol } = found
  return {
    family,
    table,
    priority,
    ...(device && { device }),
    ...(source && { source }),
    ...(dst && { dst }),
    ...(mask !== 0 && { mark, mask }),
    ...(udpSourcePorts && { udpSourcePorts }),
    ...(found.udpDestinationPorts && { udpDestinationPorts: found.udpDestinationPorts }),
    ...(suppressPrefix !== undefined && { suppressPrefix }),
    ...(protocol !== undefined && { protocol }),
  }
}
