/** Links a refusal to the service from labels that holds what the request needs. See `ServiceSweeper.overWaiting`. */
import { OvlError } from "../../base/errors.ts"
import type { ServiceRecord } from "../../model/services/service.ts"

/** A refusal that the end of `service` would remove. Other processes receive it as a plain error. */
export class HeldByService extends OvlError {
  constructor(
    readonly service: ServiceRecord,
    { code, message, kind, hint }: OvlError,
  ) {
    super(code, message, { kind, hint })
  }
}

/** Returns `refusal`, as a `HeldByService` if a service from labels has caused it. */
export function heldBy(service: ServiceRecord | undefined, refusal: OvlError): OvlError {
  return service?.fromLabels ? new HeldByService(service, refusal) : refusal
}
