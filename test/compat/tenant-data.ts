/** A tenant with one of each record that came with 0.3.0: services, rules, a limited node, and Consul's registry. */
import { expect } from "bun:test"
import type { TestNode } from "../support/cluster.ts"
import { http } from "../support/servers.ts"
import { until } from "../support/wait.ts"
import { readStored } from "./cluster-data.ts"
import type { Release } from "./released.ts"

export interface TenantSite {
  tenant: string
  /** Creates the records, and runs `db`, the member of the service. */
  writer: TestNode
  /** A server. Runs `web`, which a rule lets reach the service, and `stranger`, which none does. */
  other: TestNode
  /** Limited to the tenant. Runs `dev`, which a rule allows by its label. */
  limited: TestNode
}

const FILE = `name: shop
networks:
  shop:
    subnet: [10.71.0.0/24, "fd00:71::/64"]
    closed: true
    rules:
      - {from: web, to: orders, port: [80, 7000-7010/udp]}
      - {from: "label:role=developer", to: any}
    services:
      orders: {port: "80:8080", select: db, vip: 10.71.0.200}
      names: {port: 53/udp, select: "label:app=names"}
`

/** Starts the limited node too. Returns the tenant's token for the API. */
export async function writeTenant({ tenant, writer, other, limited }: TenantSite): Promise<string> {
  const inTenant = `--tenant ${tenant}`
  writer.ovl(`tenant create ${tenant} --max-networks 3 --max-endpoints 20`)
  writer.ovl(`apply - ${inTenant}`, { input: FILE })
  writer.ovl(`network create wire --subnet none ${inTenant}`)
  writer.ovl(`network create routed --subnet 10.72.0.0/24 --router 10.72.0.254 --no-dhcp --flows ${inTenant}`)
  writer.ovl(`kv put tenants/${tenant}/greeting Grüße`)
  const token = writer.ovl(`token create --limited --uses 1 ${inTenant}`)
  await limited.launch([
    "join",
    other.address,
    "--token",
    token,
    "--name",
    limited.name,
    "--advertise",
    limited.address,
  ])

  const run = `run -d --restart always --network shop ${inTenant}`
  writer.ovl(`${run} --name db -- busybox httpd -f -p 8080`)
  for (const name of ["web", "stranger"]) other.ovl(`${run} --name ${name} -- sleep 100000`)
  limited.ovl(`${run} --name dev --label role=developer -- sleep 100000`)

  const check = { TTL: "87600h", Status: "passing" }
  const instance = { Name: `billing-${tenant}`, Port: 81, Tags: ["v1"], Meta: { team: "Café" }, Check: check }
  const external = { Node: `office-${tenant}`, Address: "192.0.2.9", Service: { Service: `printer-${tenant}` } }
  await put(writer, "/v1/agent/service/register", instance)
  await put(other, "/v1/catalog/register", external)
  return writer.ovl(`token create --access write --ttl 87600h ${inTenant}`)
}

export async function put(node: TestNode, target: string, body?: object): Promise<void> {
  if ((await http(node, "PUT", target, JSON.stringify(body))) === null)
    throw new Error(`${node.name}: PUT ${target} failed`)
}

/** What depends on which workloads run and where, and the index that a restore raises. */
const LIVE = ["endpoints", "members", "mtu", "ModifyIndex"]

/** The records of the tenant as this node reports them, by route. `release` is that of `readStored`. */
export async function readTenant(node: TestNode, tenant: string, release?: Release): Promise<Record<string, unknown>> {
  const targets = [
    `/api/v1/tenants/${tenant}`,
    ...["networks", "services", "rules"].map((plural) => `/api/v1/${plural}?tenant=${tenant}`),
    "/api/v1/tokens",
    `/v1/kv/tenants/${tenant}/?recurse`,
    `/v1/catalog/service/billing-${tenant}`,
    `/v1/health/checks/billing-${tenant}`,
    `/v1/catalog/service/printer-${tenant}`,
  ]
  const read = async (target: string) => [target, await readStored(node, target, { release, ignored: LIVE })]
  return Object.fromEntries(await Promise.all(targets.map(read)))
}

/** The exit status of curl for the service, from a workload of the node. */
export function callService(node: TestNode, tenant: string, workload: string): number {
  return node.try(`exec --tenant ${tenant} ${workload} curl -s --connect-timeout 1 http://orders/`).status
}

/** A closed network drops what no rule allows. */
const CURL_TIMEOUT = 28

export async function expectTenantWorks({ tenant, writer, other, limited }: TenantSite, token: string): Promise<void> {
  await until(() => callService(other, tenant, "web") === 0, "web reaches the service")
  await until(() => callService(limited, tenant, "dev") === 0, "dev reaches the service")
  expect(callService(other, tenant, "stranger")).toBe(CURL_TIMEOUT)
  expect(other.ovl(`apply - --tenant ${tenant}`, { input: FILE })).toBe("no changes")
  const refused = limited.try("token create")
  expect(refused.status, refused.stderr).toBe(5)
  for (const node of [writer, other]) {
    expect(node.ovl(`--api-url http://127.0.0.1:8500 --api-token ${token} tenant ls -q`)).toBe(tenant)
    const passing = await http(node, "GET", `/v1/health/service/billing-${tenant}?passing`)
    expect(JSON.parse(passing!)).toMatchObject([{ Node: { Node: writer.name }, Service: { Port: 81 } }])
  }
}
