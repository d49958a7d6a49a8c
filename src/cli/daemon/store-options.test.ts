import { expect, test } from "bun:test"
import { ovl } from "../testing.ts"

test.each([
  ["serve --store etcd://ovl:hunter2@a:1", "--store: neither embedded nor"],
  ["serve --store etcd://a:1?password=hunter2", "--store: neither embedded nor"],
  ["serve --store etcd://ovl:hunter2/x@a:1", "--store: neither embedded nor"],
  ["serve --store etcd://a", "--store: neither embedded nor"],
  ["serve --store etcd://a:1,", "--store: neither embedded nor"],
  ["serve --store etcd://a:1//x", "--store: neither embedded nor"],
  ["serve --store http://a:1", "--store: neither embedded nor"],
  ["serve --store etcd://a:1 --store-password=hunter2", "--store-password"],
  ["serve --store etcd://a:1 --store-cert /c", "--store-key is missing"],
  ["serve --store etcd://a:1 --store-password-file /p", "--store-user is missing"],
  ["install serve --dry-run --store etcd://a:1 --store-user ovl", "the service does not get OVL_STORE_PASSWORD"],
])("%s is refused without repeating a password", async (line, message) => {
  const { status, stderr } = await ovl(line.split(" "), { env: { OVL_STORE_PASSWORD: "hunter2" } })
  expect([status, stderr]).toEqual([2, expect.stringContaining(message)])
  expect(stderr).not.toContain("hunter2")
})
