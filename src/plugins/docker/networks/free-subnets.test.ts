import { expect, test } from "bun:test"
import { FakeKernel } from "../../../kernel/fake/fake-kernel.ts"
import { rangeOf } from "../../../model/addresses/address-ranges.ts"
import { subnetTexts } from "../../../model/addresses/network-subnets.ts"
import {
  chooseSubnet,
  rangesOfHost,
  rangesOfNetworks,
  rangesOfNodes,
  type SubnetQuery,
} from "../../../model/addresses/subnet-choice.ts"
import type { NetworkRecord } from "../../../model/networks/network.ts"
import type { NodeRecord } from "../../../model/nodes/node.ts"
import { DockerApi } from "../docker-api.ts"
import type { PluginHost } from "../host.ts"
import { FreeSubnets } from "./free-subnets.ts"

const red = { name: "red", subnets: [{ subnet: "10.57.1.0/24", gateway: "10.57.1.1" }] } as NetworkRecord

const NODE = { address: "10.57.2.7", role: "server", state: "member" } as NodeRecord

/** Fakes a cluster with the network `red` and a node at 10.57.2.7. `lines` are host routes: `DST [via GATEWAY]`. */
function onHost(...lines: string[]): FreeSubnets {
  return withNetworks([red], lines)
}

function withNetworks(records: NetworkRecord[], lines: string[] = []): FreeSubnets {
  const routes = lines.map((line) => line.split(" via ")).map(([dst, via]) => ({ dst: dst!, via: via ?? null }))
  const kernel = new FakeKernel({ facts: { routes: routes.map((route) => ({ ...route, device: "e0" })) } })
  const clusterState = { networks: new Map(records.entries()), nodes: new Map([["n", NODE]]) }
  const api = new DockerApi("")
  api.version = async () => ({ Version: "29.0.0", ApiVersion: "1.52" })
  const routed = kernel.routedPrefixes().filter((dst) => !dst.endsWith("/1"))
  const hostRanges = { refresh: async () => {} }
  const { own, foreign } = rangesOfNetworks(records, "default")
  const used = { taken: [own, rangesOfNodes([NODE])], foreign: [foreign], hosts: rangesOfHost(routed.map(rangeOf)) }
  const cluster = { chooseSubnet: async (query: SubnetQuery) => chooseSubnet(query, used) }
  return new FreeSubnets({ kernel, api, node: { cluster, clusterState, hostRanges } as unknown as PluginHost["node"] })
}

function offer(subnets: FreeSubnets, pool = "", likely: NetworkRecord[] = []): Promise<string> {
  return subnets.offer(
    { pool, family: pool.includes(":") ? 6 : 4, network: undefined },
    likely.flatMap((each) => subnetTexts(each.subnets)),
  )
}

test.each([
  ["", ["default via 192.168.1.1"], "10.57.3.0/24"],
  ["", ["10.0.0.0/9", "10.128.0.0/16 via 192.168.1.1", "10.129.0.9"], "10.129.1.0/24"],
  ["", ["0.0.0.0/1 via 192.168.1.1", "10.57.3.0/24"], "10.57.4.0/24"],
  ["", ["10.0.0.0/8"], "172.16.57.0/24"],
  ["", ["10.0.0.0/8 via 192.168.1.1", "10.0.0.0/9", "172.16.0.0/12", "192.168.0.0/16"], "10.128.0.0/24"],
  ["0.0.0.0/26", [], "10.57.2.64/26"],
  ["0.0.0.0/20", [], "10.57.16.0/20"],
  ["10.57.1.0/24", ["10.0.0.0/8"], "10.57.1.0/24"],
])("a request for %p beside the routes %p gets %s", async (pool, routes, expected) => {
  expect(await offer(onHost(...routes), pool)).toBe(expected)
})

test("a tenant's network is avoided, unless it has the whole pool", async () => {
  const beside = (subnet: string) =>
    withNetworks([red, { ...red, tenant: "acme", subnets: [{ subnet, gateway: null }] }])
  expect([await offer(beside("10.0.0.0/9")), await offer(beside("10.0.0.0/8"))]).toEqual([
    "10.128.0.0/24",
    "10.57.3.0/24",
  ])
})

test("IPv6 subnets are unique local ones, and differ between hosts", async () => {
  const onNewHost = () => onHost().offer({ pool: "", family: 6, network: undefined }, [])
  const chosen = await onNewHost()
  expect(chosen).toMatch(/^fd.*\/64$/)
  expect(await onNewHost()).not.toBe(chosen)
  expect(await offer(onHost(), "::/80")).toMatch(/^fd.*\/80$/)
})

test("without a free subnet, the hint names --subnet", async () => {
  const refusal = { code: "subnets_exhausted", hint: expect.stringContaining("--subnet") }
  const all = { ...red, subnets: [{ subnet: "10.0.0.0/8", gateway: null }] }
  await expect(offer(withNetworks([all]))).rejects.toMatchObject(refusal)
  await expect(offer(onHost(), "0.0.0.0/7")).rejects.toMatchObject(refusal)
})

test.each([undefined, red])("only an engine that refuses every answer gets an error", async (network) => {
  const subnets = onHost()
  const ask = () => subnets.offer({ pool: "", family: 4, network }, [])
  for (let count = 0; count < 300; count++) subnets.take([await ask()])
  await expect(Promise.all(Array.from({ length: 300 }, ask))).rejects.toThrow("Docker refuses each one")
})

test("the subnet of a network that was just removed here is offered once, and counts as chosen", async () => {
  const subnets = onHost()
  expect([await offer(subnets, "", [red]), await offer(subnets, "", [red])]).toEqual(["10.57.1.0/24", "10.57.3.0/24"])
  await offer(subnets, "10.57.3.0/24")
  expect(subnets.take(["10.57.1.0/24", "10.57.3.0/24"])).toEqual([{ subnet: "10.57.1.0/24", prefix: 24 }])
})

test("concurrent requests get different subnets", async () => {
  const subnets = onHost()
  expect(await Promise.all([subnets.choose(4, 24), subnets.choose(4, 24)])).toEqual(["10.57.3.0/24", "10.57.4.0/24"])
})

test("an internal network with all unique local addresses does not prevent an IPv6 subnet", async () => {
  const all = { ...red, internal: true, subnets: [{ subnet: "fd00::/8", gateway: null }] }
  expect(await offer(withNetworks([all]), "::/64")).toMatch(/^fd.*\/64$/)
})

test("a subnet in use is reported for its first network only, not for a later one that names it", async () => {
  const subnets = onHost("10.0.0.0/8 via 192.168.1.1", "172.16.0.0/12", "192.168.0.0/16")
  const subnet = await offer(subnets)
  expect({ first: subnets.takeInUse(subnet), later: subnets.takeInUse(subnet) }).toEqual({ first: true, later: false })
})
