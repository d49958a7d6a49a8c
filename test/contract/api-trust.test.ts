/** Which listeners receive the token of `--api-url`. */
import { expect, test } from "bun:test"
import { asOvlError } from "../../src/base/errors.ts"
import { createClient } from "../../src/client/client.ts"
import { systemRandom } from "../../src/linux/runtime/system-clock.ts"
import { apiTrust } from "../../src/transport/tls/api-trust.ts"
import {
  type Authority,
  createAuthority,
  createKeyAndRequest,
  signRequest,
} from "../../src/transport/tls/certificates.ts"
import { makeToken } from "../../src/transport/tls/join-token.ts"
import { selfSigned } from "./api-certificate.ts"

const own = await createAuthority()
const other = await createAuthority()
const { token } = makeToken(own.certPem, systemRandom)

async function identity(signer: Authority, role: "server" | "client", chain = signer.certPem) {
  const node = { nodeId: "n1", name: "n1" }
  const { keyPem, csrPem } = await createKeyAndRequest(node)
  return { key: keyPem, cert: (await signRequest(signer, csrPem, { ...node, role, days: 1 })) + chain }
}

/** The error's code, or `sent` if the listener has seen a request. */
async function outcome(tls: { cert: string; key: string }, ca?: string, hostname = "127.0.0.1"): Promise<string> {
  let isSent = false
  const fetch = () => {
    isSent = true
    return Response.json({})
  }
  await using server = Bun.serve({ hostname, port: 0, tls, fetch })
  const url = server.url.origin
  const status = createClient({ url, token, trust: () => apiTrust(url, token, ca) }).status()
  const code = await status.catch((error) => asOvlError(error).code)
  return isSent ? "sent" : String(code)
}

test("only a server of the token's authority", async () => {
  expect(await outcome(await identity(own, "server"))).toBe("sent")
  expect(await outcome(await identity(own, "client"))).toBe("api_untrusted")
  expect(await outcome(await identity(other, "server"))).toBe("token_wrong_cluster")
  // The authority's certificate is public: anybody can append it.
  expect(await outcome(await identity(other, "server", own.certPem))).toMatch(/api_untrusted|token_wrong_cluster/)
})

test("--api-ca with the token's authority stands in for the chain", async () => {
  const bundle = other.certPem + own.certPem
  expect(await outcome(await identity(own, "server", ""))).toBe("token_wrong_cluster")
  expect(await outcome(await identity(own, "server", ""), bundle)).toBe("sent")
  expect(await outcome(await identity(own, "client"), bundle)).toBe("api_untrusted")
  expect(await outcome(await identity(other, "server"), bundle)).toBe("api_untrusted")
})

test("any other --api-ca must have signed the host's name", async () => {
  const proxy = await selfSigned()
  expect(await outcome(proxy, proxy.cert)).toBe("sent")
  expect(await outcome(proxy, proxy.cert, "127.0.0.2")).toBe("api_untrusted")
  expect(await outcome(await identity(other, "server"), other.certPem)).toBe("api_untrusted")
})
