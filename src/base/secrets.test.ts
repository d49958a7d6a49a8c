import { expect, test } from "bun:test"
import { createHash } from "node:crypto"
import { withoutSecrets } from "./secrets.ts"

const secretOf = (n: number) => createHash("sha256").update(`${n}`).digest("base64url").slice(0, 32)
const TOKEN = `ovl2.${"A".repeat(43)}.0123456789ab.${secretOf(0)}`

test("a token leaves its id, also in lower case or cut short", () => {
  for (const typed of [TOKEN, TOKEN.toLowerCase(), TOKEN.slice(0, -3)])
    expect(withoutSecrets(`network ${typed}: not found`)).toBe("network [token:0123456789ab]: not found")
})

test("a secret alone is hidden wherever it stands", () => {
  const secrets = Array.from({ length: 10_000 }, (_, n) => secretOf(n))
  expect(secrets.filter((secret) => withoutSecrets(secret) !== "[secret]")).toEqual([])
  for (const text of ["a/@/b", "@.red", "k=@", "a%2F@", '"\\n@"', "/run/netns/ovl-@_n1", "0123456789ab.@"])
    expect(withoutSecrets(text.replace("@", secretOf(1)))).toMatch(/^[^[]{0,13}\[secret\].{0,4}$/)
})

test.each([
  "3f".repeat(32),
  "9b2e4c1a-77d0-4f3e-a1b2-0c9d8e7f6a5b",
  "MyApp_production_backend_network",
  "billing-serviceV2-production-eu1",
  "VeryLongServiceNameUnderTesting1",
  "PROD-EU-1234567890-backend_default-network",
  "OVL_TOKEN_CREATE_ACCESS_OF_TENANT",
  "xTIBA5rboUvnH4htodjb6e697QjLERt1NAB4mZqp8Dg=",
])("%s stays", (text) => {
  expect(withoutSecrets(text)).toBe(text)
})
