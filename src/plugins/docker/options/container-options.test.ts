/**
 * Tests containers' network options against faked API answers of Docker 28 and later.
 * test/e2e/docker-options.test.ts uses the real engine.
 */
import { expect, test } from "bun:test"
import { silentLog } from "../../../base/log.ts"
import type { EndpointUpdate } from "../../../cluster/rpc/schemas.ts"
import type { PluginContext } from "../host.ts"
import { ContainerOptions } from "./container-options.ts"

const IPV4 = [{ subnet: "10.1.0.0/24", gateway: "10.1.0.1" }]
const WEB = { id: "b", networkId: "red", workload: "web", ifname: "eth0", mac: "02:42:0a:01:00:02", owner: { id: "c" } }
const OTHER = { id: "a", networkId: "red", mac: "02:42:0a:01:00:03", linkLocal: ["169.254.0.3"] }

async function started(attachment: object, { plain = {}, subnets = IPV4 } = {}) {
  const updates: EndpointUpdate[] = []
  const Networks = { red: { EndpointID: "e", ...attachment }, plain: { EndpointID: "p", ...plain } }
  const clusterState = {
    endpoints: new Map([[WEB.id, WEB]]),
    networks: new Map([["red", { subnets }]]),
    endpointsOf: () => [WEB, OTHER],
  }
  const options = new ContainerOptions({
    api: { container: async () => ({ NetworkSettings: { Networks } }) },
    state: { bindings: new Map([["e", { id: WEB.id }]]) },
    node: { clusterState, cluster: { updateEndpoints: async (each: EndpointUpdate[]) => updates.push(...each) } },
    log: silentLog,
  } as unknown as PluginContext)
  await options.compare()
  return { updates, ignored: options.problems().map(({ message }) => /option (.*) is not/.exec(message)![1]) }
}

test("a priority is reported only where another network's gateway overrules it", async () => {
  expect((await started({ GwPriority: 5 }, { plain: { Gateway: "172.20.0.1" } })).ignored).toEqual(["--gw-priority 5"])
  expect((await started({ GwPriority: 5 })).ignored).toEqual([])
  expect((await started({ GwPriority: -1 }, { plain: { Gateway: "172.20.0.1" } })).ignored).toEqual([])
})

test("an interface name is reported unless the interface has it, and sysctls are Docker's", async () => {
  const named = (name: string) => ({
    DriverOpts: { "com.docker.network.endpoint.ifname": name, "com.docker.network.endpoint.sysctls": "a=1" },
  })
  expect((await started(named("lan"))).ignored).toEqual(["com.docker.network.endpoint.ifname=lan"])
  expect((await started(named("eth0"))).ignored).toEqual([])
})

test("only free link-local addresses are stored", async () => {
  const attachment = { IPAMConfig: { LinkLocalIPs: ["169.254.0.2", "169.254.0.3", "fe80::9"] } }
  expect(await started(attachment)).toEqual({
    updates: [{ id: WEB.id, linkLocal: ["169.254.0.2"] }],
    ignored: ["--link-local-ip in use 169.254.0.3", "--link-local-ip of IPv6 fe80::9"],
  })
})

test("a link-local address of the network's subnet or of its gateway is not stored", async () => {
  const subnets = [
    { subnet: "169.254.170.0/24", gateway: "169.254.170.1" },
    { subnet: "fd00:1::/64", gateway: "fd00:1::1" },
  ]
  const LinkLocalIPs = ["169.254.170.2", "fe80::42:a9ff:fefe:aa01", "169.254.0.2"]
  expect(await started({ IPAMConfig: { LinkLocalIPs } }, { subnets })).toEqual({
    updates: [{ id: WEB.id, linkLocal: ["169.254.0.2"] }],
    ignored: ["--link-local-ip of the network 169.254.170.2 fe80::42:a9ff:fefe:aa01"],
  })
})
