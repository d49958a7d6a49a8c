/**
 * The founder's listener on the peer port before its cluster exists. It has a throwaway certificate and refuses every
 * call. It shows which addresses lead to this host, and which nodes expect a server here.
 */
import { type Random, randomHex } from "../../base/random.ts"
import type { HostPort } from "../../transport/address.ts"
import { serverStarting } from "../../transport/session/session-errors.ts"
import { createAuthority, createKeyAndRequest, keyHash, signRequest } from "../../transport/tls/certificates.ts"
import { listenTls } from "../../transport/tls/listen-tls.ts"
import type { FoundingGuard } from "./founding-guard.ts"

export interface FounderListener {
  /** The hash of the listener's public key. */
  key: string
  close(): Promise<void>
}

/** Opens the listener, which reports its callers to `guard`. Errors: those of `listenTls`. */
export async function listenAsFounder(bind: HostPort, guard: FoundingGuard, random: Random): Promise<FounderListener> {
  const subject = { nodeId: randomHex(random, 64), name: "founder", role: "server", days: 1 } as const
  const authority = await createAuthority()
  const { keyPem, csrPem } = await createKeyAndRequest(subject)
  const cert = await signRequest(authority, csrPem, subject)
  const refuse = () => {
    throw serverStarting()
  }
  const listener = await listenTls({
    ...bind,
    credentials: { cert, key: keyPem, ca: authority.certPem },
    cluster: { clusterId: randomHex(random, 32), recoveryEpoch: 0 },
    handler: { call: refuse, subscribe: refuse },
    onForeignNode: ({ name }, address) => guard.called(name, address),
  })
  return { key: keyHash(cert), close: () => listener.close() }
}
