import { expect, test } from "bun:test"
import { tableFinding } from "./host.ts"

const TITLES = "entries  allocs   destroys hash_grows lookups  hits     res_failed rcv_probes_mcast table_fulls\n"
const line = (fulls: string) => `00000009 00000076 0000006d 00000000 00000be8 00000003 00000000 00000000 ${fulls}\n`

test("a neighbour table that was full is a warning with the limit and the sysctl (pain 25)", () => {
  const finding = (...fulls: string[]) => tableFinding("ipv4", 1024, TITLES + fulls.map(line).join(""))
  expect(finding("00000000", "00000000")).toEqual({
    name: "neighbour table, IPv4",
    level: "ok",
    detail: "never full since the host started; the limit is 1024 learned entries in all namespaces together",
  })
  expect(finding("0000000a", "00000003")).toEqual({
    name: "neighbour table, IPv4",
    level: "warning",
    detail:
      "was full 13 times since the host started, and packets were lost; the limit is 1024 learned entries in all namespaces together",
    hint: "sysctl -w net.ipv4.neigh.default.gc_thresh3=65536, and add the same line to /etc/sysctl.d",
  })
})
