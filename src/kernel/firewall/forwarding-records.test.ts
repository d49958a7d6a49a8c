import { expect, test } from "bun:test"
import { uint32 } from "../../packets/fields.ts"
import { PROBE_MARKS } from "../../packets/forwarding-probe.ts"
import { forwardingChains } from "./forwarding-records.ts"
import { toText } from "./rule.ts"

const CHAINS = forwardingChains({ egress: { subnet: "172.18.0.0/16", guarded: [], vxlanPort: 4789, published: [] } })

const rulesOf = (chain: string, text = "") =>
  CHAINS.flatMap(({ name, rules }) => (name === chain ? rules.map(toText) : [])).filter((rule) => rule.includes(text))

test("the host's untracked packets pass one chain, and leave it at its first rule", () => {
  const onTheirPath = CHAINS.filter(({ type, hook }) => type !== "nat" && hook !== "forward")
  expect(onTheirPath.map(({ name }) => rulesOf(name)[0])).toEqual(["ct state != new ip saddr != 172.18.0.0/16 accept"])
})

test("a probe is stopped also while its set is full", () => {
  const afterOverflow = rulesOf("leaving", "probes-passed").map((rule) => rule.replace("passed", "overflow"))
  const goOn = afterOverflow.filter((rule) => !rule.endsWith(" drop"))
  expect([afterOverflow.length, goOn]).toEqual([6, [expect.stringMatching(/^meta l4proto tcp .* oifname ovl_ingress/)]])
  expect(rulesOf("leaving", "probes-overflow")).toEqual(afterOverflow)
})

test("a packet from the outside to the host is no redirected probe", () => {
  expect(rulesOf("delivered", "probes-local")).toEqual(Array(4).fill(expect.stringMatching(/iifname ovl_/)))
})

test("nft(8) can load the comment of each rule again", () => {
  expect(CHAINS.flatMap(({ name }) => rulesOf(name)).filter(({ length }) => length > 128)).toEqual([])
})

test.each(["100.64.0.0/10", "169.254.0.0/16"])("an answer from %s is not from the outside", (range) => {
  expect(rulesOf("passed", `saddr ${range}`)).toEqual([`ip saddr ${range} accept`])
})

test("no text begins with the mark of a probe", () => {
  const decoder = new TextDecoder("utf-8", { fatal: true })
  for (const mark of Object.values(PROBE_MARKS)) expect(() => decoder.decode(Uint8Array.from(uint32(mark)))).toThrow()
})
