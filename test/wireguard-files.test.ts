/** The files of WireGuard clients, and the warnings about them. */
import { expect, test } from "bun:test"
import type { NetworkRecord } from "../src/model/networks/network.ts"
import { unpublishableWarnings } from "../src/model/services/unusable-members.ts"
import { clientFileName, isSearchDomain } from "../src/model/wireguard/client-file.ts"
import { clientView } from "../src/model/wireguard/client-view.ts"
import { fileWarnings } from "../src/model/wireguard/file-warnings.ts"
import { outdatedByRoutes } from "../src/model/wireguard/outdated-files.ts"
import type { ClientSettings } from "../src/model/wireguard/schemas.ts"
import { clusterStateOf, endpointRecord, NODE_1, networkRecord, nodeRecord, RED } from "../src/overlay/fixture.ts"

const LAN = "192.168.7.0/24"
const NODE_SUBNET = "203.0.113.0/24"

interface Situation extends ClientSettings {
  routes?: string[]
  network?: Partial<NetworkRecord>
  underlayMtu?: number
  resolved?: string[]
}

const routeTo = (to: string) => ({ id: to, networkId: RED, to, from: "any", via: "gw", created: "" })

/** Builds the client `w1` of a node that has a public address and one in the LAN. */
function clientIn({ routes = [], network, underlayMtu = 1500, resolved, ...settings }: Situation) {
  const server = { publicKey: "", port: 51820, publicAddress: "vpn.example", publicPort: 51820, resolved }
  const owner = { program: "wireguard", id: "key", ifname: "", server, ...settings }
  const endpoint = endpointRecord(1, RED, NODE_1, "10.65.10.2/24", { owner, origin: "attach" })
  const nodes = [{ ...nodeRecord(NODE_1, "203.0.113.10"), addresses: ["192.168.7.2"], underlayMtu }]
  const networks = [networkRecord(RED, 256, network)]
  const clusterState = clusterStateOf({ nodes, networks, endpoints: [endpoint] })
  const changes = routes.map((to) => ({ type: "route" as const, id: to, value: routeTo(to) }))
  clusterState.apply({ revision: 2, snapshot: false, changes })
  const wireguard = clientView(clusterState, endpoint)!
  const warnings = fileWarnings(clusterState, endpoint).map(({ message }) => message)
  const outdatedSince = (...before: string[]) => outdatedByRoutes(clusterState, RED, before.map(routeTo))[0]?.message
  return { ...wireguard, endpoint, warnings, outdatedSince }
}

test("a full tunnel has an IPv6 address and an MTU for it, also on a narrow network without IPv6", () => {
  expect(clientIn({ routes: ["default"], network: { mtu: 1200 } })).toMatchObject({
    addresses: ["10.65.10.2/32", "fd6f:766c:6e6f::1/128"],
    allowedIps: ["10.65.10.0/24", "0.0.0.0/0", "::/0"],
    mtu: 1280,
    warnings: [],
  })
})

test("a full tunnel whose --mtu is too low for IPv6 has none, with a warning", () => {
  expect(clientIn({ routes: ["default"], mtu: 1200 })).toMatchObject({
    addresses: ["10.65.10.2/32"],
    allowedIps: ["10.65.10.0/24", "0.0.0.0/0"],
    warnings: [expect.stringContaining("IPv6 goes past the tunnel")],
  })
})

test("the MTU leaves room on the uplink for WireGuard's headers and padding", () => {
  const mtus = [1460, 1492, 1500, 9000].map((underlayMtu) => clientIn({ underlayMtu }).mtu)
  expect(mtus).toEqual([1376, 1408, 1420, 1420])
})

test("a route is left out if it contains what the name in Endpoint stands for", () => {
  const omitted = (resolved?: string[]) => clientIn({ routes: [LAN, NODE_SUBNET], resolved }).omittedIps
  expect({ behindNat: omitted(["198.51.100.7"]), inLan: omitted(["192.168.7.2"]), unresolved: omitted() }).toEqual({
    behindNat: [],
    inLan: ["192.168.7.2/32"],
    unresolved: [NODE_SUBNET],
  })
})

test("every host name is a search domain, and another name gets a warning", () => {
  const names = ["shop", "prod.eu", "5g", "shop_default", "42", "1.2", "a..b", "a-"]
  expect(names.filter(isSearchDomain)).toEqual(["shop", "prod.eu", "5g"])
  expect(clientIn({ network: { name: "shop_default" } }).warnings).toEqual([
    expect.stringContaining("no search domain"),
  ])
})

test("a private server of --dns gets a warning unless a route leads to it", () => {
  const nameServers = ["192.168.7.53", "198.51.100.53"]
  expect(clientIn({ nameServers }).warnings).toEqual([expect.stringContaining("192.168.7.53 is not in AllowedIPs")])
  expect(clientIn({ nameServers, routes: [LAN] })).toMatchObject({ nameServers, warnings: [] })
})

test("a route outdates a file only if the device must send other addresses into the tunnel", () => {
  expect(clientIn({ routes: [LAN, "192.168.7.20/32"] }).outdatedSince(LAN)).toBeUndefined()
  expect(clientIn({ routes: ["default"] }).outdatedSince("default", LAN)).toBeUndefined()
  expect(clientIn({ routes: ["default"] }).outdatedSince(LAN)).toContain("lacks 0.0.0.0/0, ::/0; Address lacks fd6f:")
})

test("the file's name is that of an interface", () => {
  expect(clientFileName("alices-work-laptop")).toBe("alices-work-lap.conf")
})

test("a published service names the clients among its members", () => {
  const members = [clientIn({}).endpoint, endpointRecord(2, RED, NODE_1, "10.65.10.3/24")]
  expect(unpublishableWarnings({ name: "cam" }, members)).toMatchObject([
    { message: "service cam: its published ports do not reach WireGuard clients: w1" },
  ])
})

test("a name with a private address keeps the rest of its LAN", () => {
  const { allowedIps } = clientIn({ routes: ["192.168.7.0/29"], resolved: ["192.168.7.2"] })
  expect(allowedIps).toEqual(["10.65.10.0/24", "192.168.7.0/31", "192.168.7.3/32", "192.168.7.4/30"])
})

test("a new route that a file cannot have names the client", () => {
  expect(clientIn({ routes: [NODE_SUBNET] }).outdatedSince()).toMatch(/is not in the file: .* of w1$/)
})

test("an MTU above that of the node's tunnel gets a warning", () => {
  expect(clientIn({ mtu: 1500 }).warnings).toEqual([expect.stringContaining("--mtu 1500 exceeds")])
})
