import { expect, test } from "bun:test"
import { hostOfUrl, whyNotProbed } from "./targets.ts"

test("link-local and multicast addresses are refused in every spelling", () => {
  const linkLocal = ["169.254.0.0", "169.254.255.255", "FE80::1", "febf::1", "fe80::1%eth0", "::ffff:169.254.1.1"]
  for (const address of [...linkLocal, "64:ff9b::a9fe:101"]) expect(whyNotProbed(address)).toContain("link-local")
  for (const address of ["224.0.0.1", "239.255.255.255", "ff02::1", "::ffff:e000:1"])
    expect(whyNotProbed(address)).toContain("multicast")
  for (const host of ["2851995905", "0xa9.0xfe.1.1", "[::ffff:169.254.1.1]"])
    expect(whyNotProbed(hostOfUrl(new URL(`http://${host}/`)))).toContain("link-local")
})

test("their neighbours, loopback and names are not", () => {
  const allowed = ["169.253.255.255", "169.255.0.0", "223.255.255.255", "fec0::1", "::a9fe:101", "127.0.0.1", "::1"]
  expect([...allowed, "0.0.0.0", "db.example"].filter(whyNotProbed)).toEqual([])
})
