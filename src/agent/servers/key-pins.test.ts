import { X509Certificate } from "node:crypto"
import { expect, test } from "bun:test"
import type { Role } from "../../model/nodes/node.ts"
import {
  type Authority,
  createAuthority,
  createKeyAndRequest,
  fingerprint,
  keyHash,
  signRequest,
} from "../../transport/tls/certificates.ts"
import type { Identity } from "../host/identity.ts"
import { pinnedKeys } from "./key-pins.ts"

const old = await createAuthority()
const next = await createAuthority()

async function certify(authority: Authority, role: Role) {
  const peer = { nodeId: role, name: role, role }
  const pem = await signRequest(authority, (await createKeyAndRequest(peer)).csrPem, { ...peer, days: 1 })
  return { peer, pem }
}

test.each(["server", "client"] as const)("a %s's real, forged and new certificate in each step", async (role) => {
  const all = [await certify(old, role), await certify(old, role), await certify(next, role)]
  const recorded = keyHash(all[0]!.pem)
  const accepted = (fields: Partial<Identity>, clientKey: string | null = recorded) => {
    const check = pinnedKeys({ certPem: "", keyPem: "", caPem: old.certPem, ...fields } as Identity, () => clientKey)
    return all.map(({ peer, pem }) => check(peer, new X509Certificate(pem).raw, false) === null)
  }
  const rotation = { oldCaPem: old.certPem, serverKeys: { server: recorded } }
  const trusting = { ...rotation, next: { certPem: "", keyPem: "", caPem: next.certPem } }
  expect(accepted({ rotation })).toEqual([true, false, false])
  expect(accepted({ rotation: trusting })).toEqual([true, false, true])
  expect(accepted({ rotation, caPem: next.certPem })).toEqual([true, false, true])
  expect(accepted({ rotation: { ...trusting, serverKeys: {} } }, null)).toEqual([false, false, true])
  // The old authority is refused after the rotation, because a TLS handshake may have begun before the rotation ended.
  expect(accepted({ caPem: next.certPem, formerAuthorities: [fingerprint(old.certPem)] })).toEqual([false, false, true])
})

test.each(["server", "client"] as const)("a %s's connection from before the last rotation stays open", async (role) => {
  const earlier = await certify(await createAuthority(), role)
  const forged = await certify(old, role)
  const accepted = (recorded: string | null, isOpen: boolean, { peer, pem } = earlier) => {
    const rotation = { oldCaPem: old.certPem, serverKeys: Object.fromEntries(recorded ? [["server", recorded]] : []) }
    const identity = { certPem: "", keyPem: "", caPem: old.certPem, rotation, formerAuthorities: ["earlier"] }
    const check = pinnedKeys(identity as Identity, () => recorded)
    return check(peer, new X509Certificate(pem).raw, isOpen) === null
  }
  expect(accepted("its present key", true)).toBe(true)
  expect(accepted("its present key", false)).toBe(false)
  expect(accepted("its present key", true, forged)).toBe(false)
  // A node without a recorded key is left out of the rotation, so even its open connection is refused.
  expect(accepted(null, true)).toBe(false)
})
