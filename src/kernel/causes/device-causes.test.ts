import { expect, test } from "bun:test"
import { transitMac, transitOf } from "../../model/services/transit.ts"
import { foreignLink } from "./device-causes.ts"
import { passageOf } from "./passage.ts"

const OTHER_MAC = "aa:31:51:63:9f:66"

test.each([
  { name: "ovl_ingress", alias: null, mac: null, isForeign: true },
  { name: "ovl_gwbridge", alias: "mine", mac: OTHER_MAC, isForeign: true },
  { name: "ovl_gwbridge", alias: "ovl:egress", mac: OTHER_MAC, isForeign: false },
  { name: "ovl_ingress", alias: "uplink", mac: transitMac(transitOf({ secure: false }), 2), isForeign: false },
  { name: "eth0", alias: null, mac: OTHER_MAC, isForeign: false },
])("a link with one of ovl's names is ovl's own by its alias or its MAC: %j", ({ isForeign, ...identity }) => {
  const link = { ...identity, index: 2, up: true, master: 0, kind: "veth" }
  const stack = { links: [link], addresses: [], neighbours: [], rules: [], routes: [], sysctl: () => null }
  const passage = passageOf(stack, { protocol: "tcp", from: "10.0.0.1", to: "10.0.0.2", arrivesAt: link.name })
  expect(foreignLink(passage) !== null).toBe(isForeign)
})
