/** Links a refusal to the service that holds the requested name, address or port. See `ServiceSweeper.overWaiting`. */
import type { OvlError } from "../../base/errors.ts"
import type { ServiceRecord } from "../../model/services/service.ts"

const holders = new WeakMap<object, ServiceRecord>()

/** Returns `refusal`, and remembers the service that caused it, if a service did. */
export function heldBy(service: ServiceRecord | undefined, refusal: OvlError): OvlError {
  if (service) holders.set(refusal, service)
  return refusal
}

/** Returns the service that caused an error of this process. */
export function serviceBehind(error: OvlError): ServiceRecord | undefined {
  return holders.get(error)
}
