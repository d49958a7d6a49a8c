import { expect, test } from "bun:test"
import type { NodeRecord } from "../nodes/node.ts"
import { configOfFile, hasFormerAddress, publicAddressOf, withPublicAddress } from "./server-config.ts"

const LAN = "192.168.1.2"
const OLD = "203.0.113.1"
const NEW = "203.0.113.2"
const CONFIG = { networkId: "red", privateKey: "key", port: 51820, publicPort: 51820 }
const node = (facts: Partial<NodeRecord>) => ({ address: LAN, ...facts }) as NodeRecord
const fileWith = (publicAddress: string) => ({ publicKey: "", port: 4500, publicAddress, publicPort: 443 })

test.each([
  ["the daemon's new name", undefined, { publicAddress: OLD }, { publicName: "home.test" }, "home.test"],
  ["a given name, also after a move", "vpn.test", { publicAddress: OLD }, { publicAddress: NEW }, "vpn.test"],
  ["a given address, also after a new address in the LAN", OLD, {}, { address: "192.168.1.3" }, OLD],
  ["a given address instead of the daemon's earlier one", NEW, { publicAddress: OLD }, { publicAddress: OLD }, NEW],
  ["the daemon's later address instead of a given one", OLD, {}, { publicAddress: NEW }, NEW],
  ["the node's new address if its former one was given", OLD, { address: OLD }, { address: NEW }, NEW],
])("a file gets %s", (_title, publicAddress, before, after, expected) => {
  expect(publicAddressOf(withPublicAddress(CONFIG, { publicAddress }, node(before)), node(after))).toBe(expected)
})

test("a file of 0.4.0 gives its ports and its name, and its address unless the daemon has a public one", () => {
  const addressFor = (inFile: string, facts: Partial<NodeRecord>) =>
    publicAddressOf(configOfFile(CONFIG, fileWith(inFile), node(facts)), node(facts))
  expect(configOfFile(CONFIG, fileWith(OLD), node({}))).toMatchObject({ port: 4500, publicPort: 443 })
  expect(addressFor("vpn.test", { publicAddress: NEW })).toBe("vpn.test")
  expect(addressFor(OLD, {})).toBe(OLD)
  expect(addressFor(OLD, { publicAddress: NEW })).toBe(NEW)
})

test("only an IP address that the node does not have is a former one", () => {
  const isFormer = (address: string) => hasFormerAddress(fileWith(address), CONFIG, node({ publicAddress: NEW }))
  expect([LAN, OLD, NEW, "vpn.test"].filter(isFormer)).toEqual([OLD])
})

test("a node that knows only its private address does not take its router's for a former one", () => {
  expect(hasFormerAddress(fileWith(OLD), CONFIG, node({}))).toBe(false)
})
