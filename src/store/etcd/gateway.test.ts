import { afterEach, expect, test } from "bun:test"
import { createAuthority, createKeyAndRequest, signRequest } from "../../transport/tls/certificates.ts"
import { Gateway } from "./gateway.ts"

const TIMEOUT_MS = 60_000

afterEach(() => {
  delete process.env.NODE_TLS_REJECT_UNAUTHORIZED
})

test("NODE_TLS_REJECT_UNAUTHORIZED=0 does not make a server trust an etcd with an unknown certificate", async () => {
  const own = await createAuthority()
  const foreign = await createAuthority()
  const subject = { nodeId: "0123456789abcdef", name: "etcd", role: "server", days: 1 } as const
  const { keyPem, csrPem } = await createKeyAndRequest(subject)
  let requests = 0
  await using member = Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    tls: { cert: await signRequest(foreign, csrPem, subject), key: keyPem },
    fetch: () => new Response(`request ${++requests}`),
  })
  process.env.NODE_TLS_REJECT_UNAUTHORIZED = "0"
  for (const tls of [{ ca: own.certPem }, undefined]) {
    const settings = { endpoints: [member.url.origin], prefix: "/ovl", credentials: () => ({ tls }) }
    await expect(new Gateway(settings, TIMEOUT_MS).metrics()).rejects.toThrow(/certificate/)
  }
  expect(requests).toBe(0)
})
