/** Finds the address from which this host reaches a server, such as its address on a cloud's private network. */
import { tryOr } from "../../base/errors.ts"
import type { Kernel } from "../../kernel/kernel.ts"
import { bareIp, familyOf, isAddress } from "../../model/addresses/ip.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import type { UnderlayDevice } from "../../model/nodes/underlay-device.ts"
import { hostOf } from "../../transport/address.ts"
import { tryConnection } from "../../transport/try-connection.ts"
import { chooseVtep, describeDevice, deviceWithAddress, type Vtep } from "./choose-vtep.ts"

export type RouteKernel = Pick<Kernel, "hostFacts"> & { diagnostics: Pick<Kernel["diagnostics"], "route"> }

export interface RoutedVtep extends Vtep {
  underlay: UnderlayDevice
}

/** Returns the source address of the route to `server` (`ADDR:PORT`), or null if there is none or it is a loopback address. */
export function routeSource(kernel: RouteKernel, server: string): string | null {
  const host = hostOf(server)
  const source = isAddress(host)
    ? tryOr(null, () => kernel.diagnostics.route(HOST_NAMESPACE, host, null)?.source)
    : null
  return !source || source === "::1" || source.startsWith("127.") ? null : source
}

/**
 * Returns the address from which this host reaches `server`, an advertised `ADDR:PORT`. Returns null if that address is
 * `current`, or if the server does not answer by that route: the private range of another site may overlap a local one.
 */
export async function vtepToward(kernel: RouteKernel, server: string, current: string): Promise<RoutedVtep | null> {
  const source = routeSource(kernel, server)
  if (source === null || source === current) return null
  const facts = kernel.hostFacts()
  const device = deviceWithAddress(facts, source)
  // The kernel prefers an IPv6 privacy address as the source, which expires within days.
  const lasting = facts.addresses
    .filter((each) => each.device === device && !each.transient && !/^fe80:/i.test(each.address))
    .map((each) => bareIp(each.address))
  const address = lasting.includes(source) ? source : lasting.find((each) => familyOf(each) === familyOf(source))
  if (device === null || address === undefined || address === current) return null
  if ((await tryConnection(server)).source === undefined) return null
  return { ...chooseVtep(facts, address, null), underlay: describeDevice(facts, address, device, true) }
}
