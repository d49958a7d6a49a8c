/**
 * A network with one of each record that came with 0.5.0: DNS records and a zone, closed egress with its rules, ports
 * with `--publish-from`, Consul's API with a prefix, and a history with a removal.
 */
import { expect } from "bun:test"
import type { HistoryEntry } from "../../src/model/history/change.ts"
import { OUTSIDE_UNDERLAY, type TestCluster, type TestNode } from "../support/cluster.ts"
import { startResolver } from "../support/dns.ts"
import type { TestHost } from "../support/host.ts"
import { answering, inWorkload, MIRRORS, NAS, OTHER, Outside, serverCommand, WATCHED } from "../support/outside.ts"
import { readStored } from "./cluster-data.ts"
import type { Release } from "./released.ts"

export interface NameSite {
  network: string
  /** The third byte of its addresses, and the last digit of its published ports. */
  number: number
  /** Creates the records, and runs `web`, which is the service's member and may use Consul's API. */
  writer: TestNode
  /** Runs `app`, which has the same egress, but no rule for Consul's API. */
  other: TestNode
  /** The host of the LAN, which calls the published ports. */
  outside: TestHost
}

/** The last change of `writeNames`, which removes the rule that opens `WATCHED`. */
export interface Removal {
  change: number
  /** The output of `ovl export` just before the change. */
  fileBefore: string
}

/** The server of the zone `corp`. The host's resolver does not have that zone. */
const ZONE_SERVER = OTHER

/** Starts the servers and resolvers beyond the cluster. Call before the daemons start. */
export async function startOutside(cluster: TestCluster): Promise<Outside> {
  const outside = await Outside.start(cluster)
  await startResolver(cluster.outside, cluster.scratch, ZONE_SERVER, { "wiki.corp": [MIRRORS[0]!] })
  return outside
}

export function layoutOf({ network, number }: NameSite) {
  return {
    subnet: `10.75.${number}.0/24`,
    gateway: `10.75.${number}.1`,
    web: `web-${network}`,
    webAddress: `10.75.${number}.10`,
    app: `app-${network}`,
    servicePort: 8080 + number,
    workloadPort: 9000 + number,
    prefix: `apps/${network}/`,
  }
}

export function writeNames(site: NameSite): Removal {
  const { network, writer } = site
  const { subnet, web, servicePort, prefix } = layoutOf(site)
  const file = `name: ${network}
networks:
  ${network}:
    subnet: ${subnet}
    closed: true
    closed-egress: true
    egress-flows: true
    consul: write
    consul-prefix: ${prefix}
    rules:
      - {from: any, to: ${web}, port: 80}
      - {from: ${web}, to: "net:consul"}
      - {from: any, to: ${NAS}, port: 80}
      - {from: any, to: "dns:api.example.test", port: 443}
      - {from: any, to: "dns:*.corp", port: 80}
      - {from: any, to: ${ZONE_SERVER}, port: [53, 53/udp]}
`
  writer.ovl("apply -", { input: file })
  writer.ovl(`name add ${network} nas.lan --to ${NAS}`)
  writer.ovl(`name add ${network} *.apps.lan --to ${web}`)
  writer.ovl(`name add ${network} corp --forward ${ZONE_SERVER}`)
  runWorkloads(site)
  const ports = `--port 80 --port 7000-7009 -p ${servicePort}:80 --publish-from ${NAS}`
  const check = "--check-port 80 --check-timeout 4s --check-failures 3"
  writer.ovl(`service create shop-${network} --network ${network} --select ${web} ${ports} ${check}`)
  expect(callConsul(site, "web", `${prefix}greeting`, "-X PUT -d Grüße")).toBe("true 200")

  const rule = writer.ovl(`rule add ${network} --from any --to ${WATCHED} --port 80`)
  const fileBefore = writer.ovl(`export ${network}`)
  writer.ovl(`rule rm ${rule}`)
  return { change: historyOf(writer, site).at(-1)!.change!, fileBefore }
}

export function runWorkloads(site: NameSite): void {
  const { web, webAddress, app, workloadPort } = layoutOf(site)
  const run = `run -d --restart always --network ${site.network}`
  const options = `-p ${workloadPort}:80 --publish-from ${NAS} --stop-signal INT --stop-timeout 3s`
  site.writer.ovl([...`${run} --name ${web} --ip ${webAddress} ${options} --`.split(" "), ...serverCommand()])
  site.other.ovl(`${run} --name ${app} -- sleep 100000`)
}

/** Gaps are left out, because a restore adds one. */
function historyOf(node: TestNode, { network }: NameSite): HistoryEntry[] {
  return node.json<HistoryEntry[]>(`history ${network}`).filter(({ change }) => change !== null)
}

/** The fields that depend on which workloads run, and where. */
const LIVE = ["endpoints", "members", "mtu", "addresses"]

/** The records of the site as this node reports them. `release` is that of `readStored`. */
export async function readNames(node: TestNode, site: NameSite, release?: Release): Promise<Record<string, unknown>> {
  const { network } = site
  const read = (target: string) => readStored(node, `/api/v1/${target}`, { release, ignored: LIVE })
  return {
    network: await read(`networks/${network}`),
    names: await read(`names?network=${network}`),
    rules: await read(`rules?network=${network}`),
    service: await read(`services/shop-${network}`),
    history: historyOf(node, site),
  }
}

/** Returns the body and the status of a workload's request for a key at its gateway. */
function callConsul(site: NameSite, workload: "web" | "app", key: string, options = ""): string {
  const layout = layoutOf(site)
  const node = workload === "web" ? site.writer : site.other
  const curl = `curl -s -m 20 -w ' %{http_code}' ${options} 'http://${layout.gateway}:8500/v1/kv/${key}'`
  return node.try(["exec", layout[workload], "--", "sh", "-c", curl]).stdout.trim()
}

/** Waits until both workloads run, and the service has its member on both nodes. */
export function waitForSite(site: NameSite): void {
  const { network, writer, other } = site
  const { web, app } = layoutOf(site)
  writer.ovl(`wait --for workload=${web}:running --timeout 20s`)
  other.ovl(`wait --for workload=${app}:running --timeout 20s`)
  for (const node of [writer, other]) node.ovl(`wait --for service=shop-${network} --timeout 20s`)
}

/** Both workloads reach what the records, the zone and the rules lead to, and nothing else outside. */
export function expectNamesAndEgressWork(site: NameSite): void {
  const { web, app } = layoutOf(site)
  const allowed = ["nas.lan:80", "wiki.apps.lan:80", "wiki.corp:80", "api.example.test:443"]
  const refused = ["nas.lan:443", "wiki.corp:443", "api.example.test:80", "other.example.test:443", `${WATCHED}:80`]
  expect({
    web: answering(inWorkload(site.writer, web), allowed, refused),
    app: answering(inWorkload(site.other, app), allowed, refused),
  }).toEqual({ web: allowed, app: allowed })
}

/** The workload's port, and the service's port on both nodes, answer only the source of `--publish-from`. */
export function expectPortsLimited(site: NameSite): void {
  const { writer, other, outside } = site
  const { servicePort, workloadPort } = layoutOf(site)
  const ports = [
    `${writer.address}:${workloadPort}`,
    `${writer.address}:${servicePort}`,
    `${other.address}:${servicePort}`,
  ]
  const from = (source: string) => ports.map((port) => `${source}>${port}`)
  expect(answering({ machine: outside }, from(NAS), from(OUTSIDE_UNDERLAY))).toEqual(from(NAS))
}

/** Only the workload with a rule uses Consul's API, and only below the prefix. */
export function expectConsulWorks(site: NameSite): void {
  const { prefix } = layoutOf(site)
  expect({
    read: callConsul(site, "web", `${prefix}greeting?raw`),
    write: callConsul(site, "web", `${prefix}later`, "-X PUT -d yes"),
    defaultPrefix: callConsul(site, "web", `networks/${site.network}/later`, "-X PUT -d yes"),
    withoutRule: callConsul(site, "app", `${prefix}greeting?raw`),
  }).toEqual({
    read: "Grüße 200",
    write: "true 200",
    defaultPrefix: expect.stringMatching(/ 403$/),
    withoutRule: expect.stringMatching(/ 403$/),
  })
}

/** The node tells the state before the removal, which differs from the present one. */
export function expectStateBefore(node: TestNode, { network }: NameSite, { change, fileBefore }: Removal): void {
  expect(node.ovl(`export ${network} --at ${change}`), node.name).toBe(fileBefore)
  expect(fileBefore).toContain(WATCHED)
  expect(node.ovl(`export ${network}`), node.name).not.toContain(WATCHED)
}

export function expectSiteWorks(site: NameSite, removal: Removal): void {
  waitForSite(site)
  expectNamesAndEgressWork(site)
  expectPortsLimited(site)
  expectConsulWorks(site)
  for (const node of [site.writer, site.other]) expectStateBefore(node, site, removal)
}

/** Runs the history's command that undoes the removal on the writer. Both workloads then reach `WATCHED`. */
export function expectUndoWorks(site: NameSite, removal: Removal): void {
  const { writer, other } = site
  const { web, app } = layoutOf(site)
  const { undo } = historyOf(writer, site).find(({ change }) => change === removal.change)!
  writer.machine.sh(`set -e; ovl() { ${writer.program.join(" ")} "$@"; }; ${undo}`)
  const opened = [`${WATCHED}:80`]
  expect({
    web: answering(inWorkload(writer, web), opened),
    app: answering(inWorkload(other, app), opened),
  }).toEqual({ web: opened, app: opened })
}
