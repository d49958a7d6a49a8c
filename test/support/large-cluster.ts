/** Answers the requests of a page as a cluster of 200 hosts, 20 networks, 200 services and 5,000 endpoints would. */
import type { Page } from "playwright-core"
import type { NetworkView } from "../../src/model/networks/network.ts"
import type { NodeView } from "../../src/model/nodes/node.ts"

export const HOSTS = 200
export const NETWORKS = 20
export const ENDPOINTS_PER_NETWORK = 250
export const MARKUP = "<img src=x onerror=alert(1)>"

/** Copies the real `node` and `network`, which has an endpoint. The first name of each kind contains markup. */
export async function mockLargeCluster(page: Page, node: NodeView, network: NetworkView): Promise<void> {
  const named = (kind: string, n: number) => `${kind}-${n}${n === 0 ? MARKUP : ""}`
  const nodes = Array.from({ length: HOSTS }, (_, n) => ({
    ...node,
    id: `node${n}`,
    name: named("host", n),
    address: `192.168.1.${n + 1}`,
    leader: n === 0,
    state: n === 17 ? "failed" : "alive",
  }))
  const networks = Array.from({ length: NETWORKS }, (_, k) => ({
    ...network,
    id: `network${k}`,
    name: named("net", k),
    vni: 256 + k,
    subnets: [{ subnet: `10.65.${k}.0/24`, gateway: `10.65.${k}.1` }],
    endpoints: Array.from({ length: ENDPOINTS_PER_NETWORK }, (_, n) => ({
      ...network.endpoints[0],
      id: `endpoint${k}-${n}`,
      name: named("app", k * ENDPOINTS_PER_NETWORK + n),
      ip: `10.65.${k}.${n + 2}/24`,
      network: named("net", k),
      node: named("host", (k * 7 + (n % 50) * 3) % HOSTS),
    })),
  }))
  const services = networks.flatMap(({ name, endpoints }, k) =>
    Array.from({ length: 10 }, (_, n) => ({
      id: `service${k}-${n}`,
      name: `service-${n}`,
      network: name,
      vip: `10.65.${k}.254`,
      vip6: null,
      ports: [{ port: 80, target: 8080, protocol: "tcp" }],
      publish: [],
      select: `label:app=${n}`,
      check: "tcp",
      members: endpoints.slice(n * 25, n * 25 + 25).map(({ name, node, ip }) => ({
        name,
        node,
        ip: ip.split("/")[0],
        output: "its node has failed",
        health: node === "host-17" ? "critical" : "passing",
      })),
    })),
  )
  for (const [path, answer] of Object.entries({
    "api/v1/nodes": nodes,
    "api/v1/networks": networks,
    "api/v1/cluster-workloads": { workloads: [], problems: [] },
    "api/v1/services": services,
    "api/v1/networks/*/flows": { network: "", since: network.created, complete: true, problems: [], flows: [] },
    "api/v1/rules?network=*": [],
    "ui/activity": {},
  })) {
    const body = JSON.stringify(answer)
    await page.route(`**/${path}`, (route) => route.fulfill({ body, contentType: "application/json" }))
  }
}
