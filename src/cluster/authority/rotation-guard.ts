/** Refuses operations that must wait until a rotation of the certificate authority has ended. */
import { OvlError } from "../../base/errors.ts"
import { ROTATION_ID } from "../../model/nodes/authority.ts"
import type { Store } from "../../store/store.ts"
import { readRecord } from "../records.ts"

/**
 * Throws if a rotation is running. `action` follows "cannot" in the message. Errors: rotation_unfinished (unavailable).
 */
export function refuseDuringRotation(store: Store, action: string): void {
  if (!readRecord(store, "rotations", ROTATION_ID)) return
  throw new OvlError("rotation_unfinished", `cannot ${action}: the certificate authority is being replaced`, {
    hint: "`ovl authority rotate` waits until the rotation is complete, and names the nodes that hold it up",
  })
}
