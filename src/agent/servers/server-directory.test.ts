import { afterEach, expect, test } from "bun:test"
import { statSync } from "node:fs"
import { join } from "node:path"
import { silentLog } from "../../base/log.ts"
import { loadIdentity } from "../host/identity.ts"
import { openDirectory, removeDataDirs, serverRecord } from "./directory-fixture.ts"
import { ServerDirectory } from "./server-directory.ts"

afterEach(removeDataDirs)

const A = serverRecord("a", "10.0.0.1", { publicAddress: "203.0.113.1", addresses: ["2001:db8::1"] })
const B = serverRecord("b", "10.0.0.2", { publicName: "b.test" })
const a = { nodeId: "a", name: "a" }

test("the address that worked goes first, until this host moves", () => {
  const { directory } = openDirectory("c", "client", [A, B])
  const recorded = ["10.0.0.1:1", "203.0.113.1:1", "[2001:db8::1]:1"]
  expect(directory.candidates("a")).toEqual(recorded)
  directory.reached(a, "198.51.100.1:9")
  expect(directory.candidates("a")).toEqual(["198.51.100.1:9", ...recorded])
  directory.preferAdvertised()
  expect(directory.candidates("a")).toEqual([...recorded, "198.51.100.1:9"])
})

test("records, the arguments of join and what worked survive a restart without arguments", () => {
  const { directory, dataDir } = openDirectory("c", "client", [A, B], ["home.test:9"])
  directory.reached(a, "198.51.100.1:9")
  const restarted = new ServerDirectory({ identity: loadIdentity(dataDir)!, dataDir, given: [], log: silentLog })
  expect(restarted.addresses()).toEqual(directory.addresses())
  expect(restarted.addresses().slice(0, 3)).toEqual(["198.51.100.1:9", "10.0.0.2:1", "home.test:9"])
  expect(restarted.addresses()).toContain("b.test:1")
})

test("nothing is written while nothing changes", () => {
  const { directory, dataDir } = openDirectory("c", "client", [A, B])
  const inode = () => statSync(join(dataDir, "node.json")).ino
  const before = inode()
  directory.reached(a, "10.0.0.1:1")
  expect(inode()).toBe(before)
  directory.update([A, B], () => [])
  expect(inode()).toBe(before)
})

test("a removed server does not return by hearsay, and hearsay is not passed on", () => {
  const { directory } = openDirectory("a", "server", [A, B, serverRecord("gone", "10.0.0.3")])
  directory.update([A, B], () => [])
  expect(directory.tell("gone", ["10.0.0.3:1"], "b")).toBe(false)
  expect(directory.ids()).toEqual(["a", "b"])
  expect(directory.tell("b", ["10.9.9.9:1"], "third")).toBe(true)
  expect(directory.candidates("b", { firstHand: true })).not.toContain("10.9.9.9:1")
})

test("a malformed argument of a later join is neither used nor remembered", () => {
  const given = ["10.0.0.1:99999", "http://a.test:8300", "[2001:db8::7]:8300"]
  const { directory, dataDir } = openDirectory("c", "client", [A], given)
  expect(loadIdentity(dataDir)?.joinAddresses).toEqual(["[2001:db8::7]:8300"])
  expect(directory.nextClientAddresses()).toEqual([])
})

test("a forwarded port is tried at the outside addresses, before the listener's port", () => {
  const { directory } = openDirectory("c", "client", [{ ...B, observed: ["203.0.113.2"], publicPort: 9 }])
  expect(directory.candidates("b")).toEqual(["10.0.0.2:1", "b.test:9", "203.0.113.2:9", "b.test:1", "203.0.113.2:1"])
})
