/**
 * A tenant's network with one of each record that came with 0.4.0: routes by a node and by a workload, a WireGuard
 * client, `net:outside`, a host that exposes a range, the options of a service, and quotas.
 */
import { expect } from "bun:test"
import type { RouteView } from "../../src/model/routing/route.ts"
import { OUTSIDE, type TestCluster, type TestNode } from "../support/cluster.ts"
import { type Client, MEMBER_PROGRAM, serveIn } from "../support/service-ports.ts"
import { until } from "../support/wait.ts"
import type { WireguardDevice } from "../support/wireguard-device.ts"
import { readStored } from "./cluster-data.ts"
import type { Release } from "./released.ts"

export interface RoutingSite {
  /** Also the name of the phone's tunnel. */
  tenant: string
  /** The third byte of its addresses, so that one phone and one host can be members of several sites. */
  number: number
  /** Creates the records, forwards both routes, and serves the phone. */
  gateway: TestNode
  /** Runs `web`, which uses the routes. */
  inner: TestNode
  phone: WireguardDevice
}

export function addressesOf({ number }: RoutingSite) {
  const network = `10.73.${number}`
  const beyond = `10.74.${number}`
  return {
    subnet: `${network}.0/24`,
    web: `${network}.10`,
    phone: `${network}.20`,
    host: `${network}.30`,
    service: `${network}.200`,
    /** The destination of the route by the workload `router`, which itself has the address `far`. */
    farSubnet: `${beyond}.0/24`,
    far: `${beyond}.1`,
  }
}

/** Starts what answers beyond the default route, and on the hosts. */
export async function serveOutside(cluster: TestCluster, gateways: readonly TestNode[]): Promise<void> {
  await serveIn({ machine: cluster.outside } as TestNode, "/proc/1/ns/net", "outside")
  for (const gateway of gateways) await serveIn(gateway, "/proc/1/ns/net", "host")
}

/** Returns the phone's file. */
export function writeRouting(site: RoutingSite): string {
  const { tenant, gateway, inner } = site
  const { subnet, web, phone, host, service, farSubnet, far } = addressesOf(site)
  const inTenant = `--tenant ${tenant}`
  const file = `name: routing
networks:
  ${tenant}:
    subnet: ${subnet}
    closed: true
    rules:
      - {from: "label:kind=phone", to: any}
      - {from: web, to: "net:outside", port: [80, icmp]}
      - {from: web, to: ${farSubnet}, port: 80}
    services:
      shop: {port: 80, select: web, vip: ${service}, affinity: client, prefer: local, check-port: 80}
`
  gateway.ovl(`tenant create ${tenant} --max-services 5 --max-kv-bytes 1m`)
  gateway.ovl(`apply - ${inTenant}`, { input: file })
  const run = (node: TestNode, name: string, options: string, setUp: string) =>
    node.ovl([
      ...`run -d --restart always --network ${tenant} --name ${name} ${options} ${inTenant} --`.split(" "),
      ...["sh", "-c", `${setUp}; exec python3 -uSc "$0" ${name}`, MEMBER_PROGRAM],
    ])
  run(inner, "web", `--ip ${web}`, "true")
  // Without arp_announce, the router would ask for a neighbour from its far address, and 0.4.0 drops that request.
  const sysctls = "--sysctl net.ipv4.ip_forward=1 --sysctl net.ipv4.conf.all.arp_announce=2"
  run(gateway, "router", sysctls, `ip addr replace ${far}/32 dev lo`)
  gateway.ovl(`route add ${tenant} --to default --node ${gateway.name} --from web ${inTenant}`)
  gateway.ovl(`route add ${tenant} --to ${farSubnet} --via router ${inTenant}`)
  gateway.ovl(`attach --network ${tenant} --host --name host --ip ${host} --expose 70-90 ${inTenant}`)
  return gateway.ovl(`attach --network ${tenant} --wireguard phone --ip ${phone} --label kind=phone ${inTenant}`)
}

/** What depends on which workloads run, and where. */
const LIVE = ["endpoints", "members", "mtu", "node", "reason", "unverified"]

/** The records of the site as this node reports them, by route. `release` is that of `readStored`. */
export async function readRouting(node: TestNode, tenant: string, release?: Release): Promise<Record<string, unknown>> {
  const targets = [
    `/api/v1/tenants/${tenant}`,
    ...["networks", "services", "rules", "routes"].map((plural) => `/api/v1/${plural}?tenant=${tenant}`),
  ]
  const read = async (target: string) => [target, await readStored(node, target, { release, ignored: LIVE })]
  return Object.fromEntries(await Promise.all(targets.map(read)))
}

export function webOf({ tenant, inner }: RoutingSite): Client {
  return { machine: inner.machine, netns: `/run/netns/ovl-web@${tenant}` }
}

export const NO_ANSWER = "nc: timed out"

/** The answer of `MEMBER_PROGRAM` at the address, or the error. Unlike `ask`, this starts no interpreter. */
export function answerOf({ machine, netns }: Client, address: string): string {
  const command = `${netns ? `nsenter --net=${netns}` : ""} busybox nc -w 1 ${address} 80`
  const { stdout, stderr } = machine.try(command, { input: "?\n" })
  return (stdout + stderr).trim()
}

/** Call with the phone's tunnel up. Each answer has the name of its sender, and the source address that arrived there. */
export async function expectRoutingWorks(site: RoutingSite): Promise<void> {
  const { tenant, gateway, inner } = site
  const { web, phone, host, service, far } = addressesOf(site)
  const paths: [from: Client, to: string, answer: string][] = [
    [site.phone, web, `web ${phone} 1`],
    [site.phone, service, `web ${phone} 1`],
    [site.phone, far, `router ${phone} 1`],
    [site.phone, host, `host ${phone} 1`],
    [webOf(site), far, `router ${web} 1`],
    [webOf(site), OUTSIDE, `outside ${gateway.address} 1`],
  ]
  for (const [from, to, expected] of paths) {
    let answer = ""
    const isAnswered = () => {
      answer = answerOf(from, to)
      return answer === expected
    }
    await until(isAnswered, () => `${from.machine.name} gets "${expected}" from ${to}, not "${answer}"`)
  }
  expect(answerOf(webOf(site), phone), "no rule leads to the phone").toBe(NO_ANSWER)
  for (const node of [gateway, inner]) {
    const routes = () => node.get<RouteView[]>(`routes?tenant=${tenant}`).map((route) => `${route.state} ${route.node}`)
    await until(
      () => routes().join() === `up ${gateway.name},up ${gateway.name}`,
      () => `${node.name} has both routes up: ${routes()}`,
    )
  }
}
