/**
 * Two things that a bridge does only by chance or in some versions of Docker. Where the bridge does them, ovl must too.
 */
import type { Difference } from "./fact.ts"
import { hasOwnNamespace, hasProcess, interfacesOf, type Inventory, readProc } from "./inventory.ts"
import type { Side } from "./side.ts"

/** After these steps, one container has started alone. */
const STARTING_ONE = /^(?:docker restart|end-process|recreate-as-\w+) (\S+)$/
/** A resolved row of /proc/net/arp, with its address and MAC. */
const ARP_ROW = /^(\S+) +0x1 +0x2 +(\S+)/gm

export interface Inventories {
  bridge: Inventory
  ovl: Inventory
}

/** A container that starts again, or its successor, has the former address. */
export function lostAddresses(step: string, before: Inventories, after: Inventories): Difference[] {
  const subject = STARTING_ONE.exec(step)?.[1]
  if (subject === undefined) return []
  const networksIn = ({ containers }: Inventory) =>
    containers.find(({ Name }) => Name === subject)?.NetworkSettings.Networks ?? {}
  return Object.keys(networksIn(after.bridge)).flatMap((network) =>
    (["IPAddress", "GlobalIPv6Address"] as const).flatMap((detail) => {
      const address = (inventory: Inventory) => networksIn(inventory)[network]?.[detail]
      const isLost = address(before.bridge) === address(after.bridge) && address(before.ovl) !== address(after.ovl)
      const ovl = `${address(before.ovl)}, then ${address(after.ovl)}`
      return isLost ? { kind: "kept address" as const, subject, network, detail, bridge: "the same", ovl } : []
    }),
  )
}

/** No container has a wrong MAC for a neighbour's address. Call it before any probe, whose ARP request would correct that. */
export function staleCaches(bridge: Side, ovl: Side, inventories: Inventories): Difference[] {
  const onBridge = staleRows(bridge, inventories.bridge).map((row) => JSON.stringify(row))
  return staleRows(ovl, inventories.ovl)
    .filter((row) => !onBridge.includes(JSON.stringify(row)))
    .map((row) => ({ kind: "ARP cache", ...row, bridge: "no wrong MAC", ovl: "a former MAC" }))
}

function staleRows(side: Side, { containers }: Inventory) {
  const running = containers.filter((each) => hasProcess(each) && hasOwnNamespace(each))
  return running.flatMap((container) => {
    const cached = new Map(
      readProc(side, container, "net/arp")
        .matchAll(ARP_ROW)
        .map(([, address, mac]) => [address, mac]),
    )
    return running.flatMap((other) =>
      Object.entries(other.NetworkSettings.Networks).flatMap(([network, { IPAddress }]) => {
        const mac = cached.get(IPAddress)
        const isStale = mac !== undefined && !interfacesOf(side, other).some((each) => each.mac === mac)
        return isStale ? { subject: container.Name, network, detail: other.Name } : []
      }),
    )
  })
}
