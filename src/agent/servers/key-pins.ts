/** Which certificates count on a node whose authority is being replaced, or has been. */
import { OvlError } from "../../base/errors.ts"
import { isSignedBy, keyHash } from "../../transport/tls/certificates.ts"
import type { CertificateCheck } from "../../transport/tls/checked-sockets.ts"
import { credentialsOf, type Identity } from "../host/identity.ts"

/**
 * A certificate of the old authority counts only with the node's recorded key. After the rotation it does not count at all,
 * even if its handshake began before. `keyOfClient` is null for an unknown one.
 */
export function pinnedKeys(identity: Identity, keyOfClient: (nodeId: string) => string | null): CertificateCheck {
  return ({ nodeId, name, role }, certificate, isOpen) => {
    const { rotation, formerAuthorities } = identity
    if (!rotation && !formerAuthorities) return null
    const { ca, alsoTrusted = [] } = credentialsOf(identity)
    if ([ca, ...alsoTrusted].some((each) => each !== rotation?.oldCaPem && isSignedBy(certificate, each))) return null
    const recorded = rotation && (role === "server" ? rotation.serverKeys[nodeId] : keyOfClient(nodeId))
    if (recorded === keyHash(certificate)) return null
    // It was opened before an earlier rotation, which has checked its key and recorded a new one.
    if (isOpen && formerAuthorities && rotation && recorded && !isSignedBy(certificate, rotation.oldCaPem)) return null
    return new OvlError(
      "certificate_refused",
      `the certificate of ${name} was refused: its authority is being replaced`,
      {
        hint: "a node that `ovl authority rotate` has left out joins again with a new token: ovl join SERVER --token TOKEN",
      },
    )
  }
}
