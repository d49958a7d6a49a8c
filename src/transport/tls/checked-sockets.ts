/** A further check of certificates that the TLS library has verified, which can be repeated for open connections. */
import type { TLSSocket } from "node:tls"
import type { OvlError } from "../../base/errors.ts"
import type { PeerIdentity } from "../peer.ts"

/**
 * Checks a peer's certificate, given in DER, and returns the refusal or null. `isOpen` says that the connection was
 * admitted before and is being checked again.
 */
export type CertificateCheck = (peer: PeerIdentity, certificate: Uint8Array, isOpen: boolean) => OvlError | null

export class CheckedSockets {
  readonly #open = new Map<TLSSocket, PeerIdentity>()

  constructor(private readonly check: CertificateCheck) {}

  /** Checks the certificate of the socket's peer. Returns the refusal, or null and keeps the socket for `recheck`. */
  admit(socket: TLSSocket, peer: PeerIdentity, certificate: Uint8Array): OvlError | null {
    const refusal = this.check(peer, certificate, false)
    if (refusal) return refusal
    this.#open.set(socket, peer)
    socket.once("close", () => this.#open.delete(socket))
    return null
  }

  /** Closes the connections that would be refused now. */
  recheck(): void {
    for (const [socket, peer] of [...this.#open]) {
      const certificate = socket.getPeerCertificate()?.raw
      if (!certificate || this.check(peer, certificate, true)) socket.destroy()
    }
  }
}
