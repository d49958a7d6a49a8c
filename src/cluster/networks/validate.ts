/** Validates a request for a network. Facts about other networks and nodes are passed in as arguments. */
import { OvlError, SubjectError } from "../../base/errors.ts"
import { MTU_MAX_BYTES, MTU_MIN_BYTES, VNI_FIRST, VNI_MAX } from "../../base/limits.ts"
import { validateSubnets } from "../../model/addresses/network-subnets.ts"
import { checkName } from "../../model/names.ts"
import { labelsSchema } from "../../model/labels.ts"
import type { NetworkSpec } from "../../model/networks/network.ts"
import { parseRouters } from "../../model/routing/router-routes.ts"
import { assert } from "../../base/assert.ts"
import { nextFit } from "../../model/addresses/ipam.ts"

/**
 * Validates what can be checked without the cluster's state. Errors: name_invalid, driver_unknown,
 * vni_invalid, mtu_invalid, labels_invalid, subnet_invalid, gateway_invalid, ip_range_invalid.
 */
export function checkNetworkSpec(spec: NetworkSpec): void {
  checkName(spec.name, "network")
  checkDriver(spec)
  if (spec.vni !== undefined) checkVni(spec.vni)
  if (spec.mtu !== undefined) checkMtu(spec.mtu)
  checkLabels(spec)
  parseRouters(spec.routers ?? [], validateSubnets(spec)?.subnets ?? [])
}

/** Checks that a network's labels are well formed. Errors: labels_invalid (usage). */
export function checkLabels({ name, labels = {} }: Pick<NetworkSpec, "name" | "labels">): void {
  const { error } = labelsSchema.safeParse(labels)
  if (!error) return
  const why = error.issues[0]?.message ?? "malformed"
  throw new SubjectError("labels_invalid", `network ${name}`, `labels: ${why}`)
}

/** Refuses any network driver other than `overlay`. Errors: `driver_unknown` (usage). */
function checkDriver(spec: NetworkSpec): void {
  if (spec.driver === undefined || spec.driver === "overlay") return
  throw new OvlError("driver_unknown", `driver ${JSON.stringify(spec.driver)}: unknown`, {
    hint: "the only driver is overlay",
  })
}

/**
 * Checks the range of an MTU. Linux removes IPv4 from an interface with an MTU below 68 (RFC 791), and an IP packet has
 * at most 65,535 bytes.
 */
function checkMtu(mtu: number): void {
  if (Number.isInteger(mtu) && mtu >= MTU_MIN_BYTES && mtu <= MTU_MAX_BYTES) return
  throw new OvlError("mtu_invalid", `MTU ${mtu}: must be a whole number from ${MTU_MIN_BYTES} to ${MTU_MAX_BYTES}`, {
    hint: "omit --mtu to use the largest MTU that the hosts' network supports",
  })
}

// VXLAN network identifiers: validation and allocation.

/**
 * Checks that a VNI is a whole number from 1 to 2^24 - 1 (RFC 7348 section 5; ovl uses 0 for probes). Errors:
 * `vni_invalid` (usage).
 */
export function checkVni(vni: number): number {
  if (Number.isInteger(vni) && vni >= 1 && vni <= VNI_MAX) return vni
  throw new OvlError("vni_invalid", `VNI ${vni}: must be a whole number from 1 to ${VNI_MAX}`, {
    hint: `leave --vni out to get the next free one from ${VNI_FIRST} up`,
  })
}

/**
 * Returns the next free VNI after the last allocated VNI, wrapping around, so that a released VNI is not reused while a
 * node may still have its device. Returns null if no VNI is free.
 */
export function nextVni(last: number | null, isTaken: (vni: number) => boolean): number | null {
  assert(last === null || last >= VNI_FIRST, "the VNI cursor is below the first VNI")
  return nextFit({ first: VNI_FIRST, last: VNI_MAX }, last, isTaken)
}
