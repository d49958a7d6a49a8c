import { expect, test } from "bun:test"
import { validateSubnets } from "../../../model/addresses/network-subnets.ts"
import type { NetworkRecord } from "../../../model/networks/network.ts"
import type { DockerNetwork } from "../docker-api.ts"
import { checkSameSettings } from "./network-differences.ts"
import { specOf } from "./network-spec.ts"

const Subnet = "10.1.0.0/24"
const CHOSEN = { Subnet: "172.18.0.0/16", Gateway: "172.18.0.1" }
const PLAIN: DockerNetwork = { Id: "d", Name: "red", Driver: "ovl", IPAM: { Config: [{ Subnet }] } }
const withConfig = (...Config: object[]) => ({ IPAM: { Config } })

function recordOf(settings: object): NetworkRecord {
  const spec = specOf({ ...PLAIN, ...settings }, [])
  return { ...spec, ...validateSubnets(spec) } as NetworkRecord
}

function check(settings: object, record: NetworkRecord, chosen: string[] = []): () => void {
  return () => checkSameSettings({ ...PLAIN, ...settings }, chosen, record)
}

test.each([
  ["internal", { Internal: true }],
  ["subnet", withConfig({ Subnet: "10.2.0.0/24" })],
  ["gateway", withConfig({ Subnet, Gateway: "10.1.0.9" })],
  ["ip_range", withConfig({ Subnet, IPRange: "10.1.0.128/25" })],
  ["enable_ipv6", withConfig({ Subnet }, { Subnet: "fd00:1::/64" })],
  ["enable_ipv4", withConfig({ Subnet: "fd00:1::/64" })],
  ["driver_opts mtu", { Options: { mtu: "1300" } }],
  ["driver_opts encrypted", { Options: { encrypted: "" } }],
  ["labels team", { Labels: { team: "a" } }],
])("%s is named when it is added and when it is removed", (name, edit) => {
  expect(check(edit, recordOf({}))).toThrow(`${name} is `)
  expect(check({}, recordOf(edit))).toThrow(`${name} is `)
  expect(check(edit, recordOf(edit))).not.toThrow()
})

test("a subnet that was not typed stands for any of its family", () => {
  const ipv6 = { Subnet: "fd12::/64", Gateway: "fd12::1/64" }
  expect(check(withConfig(CHOSEN), recordOf({}), [CHOSEN.Subnet])).not.toThrow()
  expect(check(withConfig(CHOSEN, ipv6), recordOf({}), [CHOSEN.Subnet, ipv6.Subnet])).toThrow("enable_ipv6 is false")
})

test("what Compose and the engine add by their versions is no difference", () => {
  const added = { Labels: { "com.docker.compose.version": "5" }, Options: { "com.docker.network.enable_ipv4": "true" } }
  expect(check(added, recordOf({}))).not.toThrow()
})

test("options are compared by their effect with a network of ovl network create", () => {
  const record = { ...recordOf({}), labels: {}, mtu: 1300, vni: 256 }
  expect(check({ Options: { mtu: "1300" } }, record)).not.toThrow()
  expect(check({ Options: { mtu: "1200" } }, record)).toThrow("driver_opts mtu is 1300 there, 1200 here")
})

test("what a network without a subnet lacks is not set", () => {
  const withoutSubnet = { ...recordOf({}), subnets: [] }
  expect(check({}, withoutSubnet)).toThrow(
    "subnet is not set there, 10.1.0.0/24 here; gateway is not set there, 10.1.0.1 here",
  )
})

test("an option may ask for what an administrator has closed, and for no more", () => {
  const record: NetworkRecord = { ...recordOf({}), closedEgress: true }
  expect(check({ Options: { "closed-egress": "true" } }, record)).not.toThrow()
  expect(check({ Options: { closed: "true" } }, record)).toThrow("driver_opts closed is")
})
