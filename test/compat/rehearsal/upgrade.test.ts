/** A cluster that was set up by the manual of 0.6.0 is upgraded under traffic, by the changelog's "Needs action" alone. */
import { expect, test } from "bun:test"
import { existsSync } from "node:fs"
import { LISTENER_LEASE_MS } from "../../../src/base/limits.ts"
import { SLOW_MS, TRAEFIK } from "../../long/applications/programs.ts"
import { ovlCommand, type TestCluster, withCluster } from "../../support/cluster.ts"
import { shell } from "../../support/debian-13.ts"
import { OTHER } from "../../support/outside.ts"
import type { SystemNode } from "../../support/system-host.ts"
import { until } from "../../support/wait.ts"
import { describeWithRelease } from "../describe-release.ts"
import { type Hosts, publicAddressOf, reboot, rentHosts } from "./hosts.ts"
import { Traffic } from "./traffic.ts"

const TEST_MS = 1_200_000
const AS_SCHEDULER = "setpriv --reuid=scheduler --regid=scheduler --clear-groups"
const JOB_OUTPUT = "42\nhello"
/** Both projects on the proxy's network have a service `web`, as in the manual of 0.6.0. */
const ANNOUNCED_WARNINGS = ["name_ambiguous"]

const operate = (host: SystemNode, script: string) => shell(host, `cd /srv\n${script}`)

function deploy([one, two, three]: Hosts, version: number): void {
  for (const host of [one, two, three]) operate(host, `printf 'HOST=${host.name}\\nVERSION=${version}\\n' >.env`)
  operate(three, "docker compose -f shop.yaml up -d db; docker compose -f blog.yaml up -d")
  operate(two, "docker compose -f shop.yaml up -d web worker; docker compose -f blog.yaml up -d")
  operate(one, "docker compose -f shop.yaml up -d web; docker compose -f traefik.yaml up -d")
}

const runJob = (host: SystemNode) => operate(host, "docker compose -f shop.yaml run --rm -T job")

/** Returns the command that requests a site through Traefik. */
const visit = (proxy: SystemNode, site: string) => `curl -sS -m 30 -H Host:${site}.example ${publicAddressOf(proxy)}`

async function untilServed({ outside }: TestCluster, [one]: Hosts, version: number): Promise<void> {
  const wanted = [
    ...[2, 3].map((host) => `blog ${version} on host-${host}`),
    ...[1, 2].map((host) => `price 42, shop ${version} on host-${host}`),
  ]
  const visits = ["shop", "blog"].map((site) => `${visit(one, site)}/?[1-12]`).join("; ")
  const answers = () => outside.sh(`(${visits}) 2>&1 | sort -u`, { timeoutMs: SLOW_MS }).trim()
  await until(() => answers() === wanted.join("\n"), answers, SLOW_MS)
}

async function setUp(cluster: TestCluster, hosts: Hosts): Promise<void> {
  const [one, two, three] = hosts
  operate(one, "install /root/ovl /usr/local/bin; ovl install serve; ovl node add --server root@host-2 root@host-3")
  operate(
    one,
    "ovl network create shop --secure; ovl apply networks.yaml; ovl network update shop --flows --egress-flows",
  )
  for (const { machine } of hosts) await until(() => machine.try("docker network inspect shop proxy").status === 0)
  deploy(hosts, 1)
  await untilServed(cluster, hosts, 1)
  operate(two, "docker exec shop-worker-1 wget -qO- db:5432/price api.example.test")
  operate(one, "ovl rule suggest shop --widen | sh; ovl rule suggest shop --egress --widen | sh")
  // 0.6.0 suggests no rule for a container that has been removed, and recommends a label.
  for (const target of ["db --port 5432", "dns:api.example.test --port 80"])
    operate(one, `ovl rule add shop --from label:com.docker.compose.service=job --to ${target}`)
  operate(one, "ovl network update shop --closed --closed-egress; (umask 077; ovl token create >token)")
  expect(runJob(one)).toBe(JOB_OUTPUT)
  operate(three, "useradd --system scheduler")
  const put = (path: string, body: string) => `${AS_SCHEDULER} curl -fsS -X PUT -d '${body}' 127.0.0.1:8500/v1/${path}`
  operate(three, put("agent/service/register", '{"Name": "scheduler", "Port": 9000}'))
  operate(three, `${put("session/create", '{"TTL": "600s"}')} | grep -oE '[0-9a-f-]{36}' >session`)
}

function startWorkerTraffic(traffic: Traffic, { machine }: SystemNode): void {
  const add = (path: string, pattern: string, url: string, seconds: number) => {
    const fetch = `pid=$(pgrep -fx 'sleep 100000') || exit; nsenter -t $pid -m -n /bin/timeout ${seconds} /bin/wget -qO- ${url}`
    // The status is 1 after a rejection, and 143 after the timeout.
    traffic.add(machine, path, pattern, ["sh", "-c", `${fetch}; case $? in 1 | 143) echo refused ;; esac`])
  }
  add("database", "42", "db:5432/price", 30)
  add("allowed-egress", "hello", "api.example.test", 30)
  add("refused-name", "wget: bad address*", "other.example.test", 30)
  add("refused-address", "*refused", OTHER, 1)
  add("refused-port", "*refused", "db:81/price", 1)
}

function startTraffic({ outside, scratch }: TestCluster, [one, two, three]: Hosts): Traffic {
  const traffic = new Traffic(scratch)
  const sh = (script: string) => ["sh", "-c", script]
  traffic.add(outside, "shop", "price 42, shop *", sh(visit(one, "shop")))
  traffic.add(outside, "blog", "blog *", sh(visit(one, "blog")))
  traffic.add(outside, "published-port", "blog *", sh(`curl -sS -m 30 ${publicAddressOf(one)}:8080`))
  const request = 'curl -sS -m 30 -H "Authorization: Bearer $(cat /srv/token)" 127.0.0.1:8500/api/v1/tokens'
  traffic.add(one.machine, "api", '*"id"*', sh(request))
  traffic.add(three.machine, "scheduler", "true*9000", sh(`${AS_SCHEDULER} sh /srv/scheduler.sh "$(cat /srv/session)"`))
  startWorkerTraffic(traffic, two)
  return traffic
}

/** Takes the steps of "Needs action" that concern this cluster and precede the upgrade. */
function prepare(hosts: Hosts): void {
  const [one, two, three] = hosts
  for (const host of [one, two]) operate(host, "sed -i '/^    labels:/a\\      ovl.replicas: true' shop.yaml")
  deploy(hosts, 1)
  operate(three, "printf '[Service]\\nEnvironment=OVL_HTTP_USERS=scheduler\\n' | systemctl edit --stdin ovl")
}

/** Waits until the host is healthy, and has exactly these warnings. */
function untilWarns(host: SystemNode, codes: string[]): Promise<void> {
  const isExpected = () => {
    const { health, problems } = host.status()
    return health === "ok" && Bun.deepEquals(problems.map(({ code }) => code).sort(), codes)
  }
  return until(isExpected, () => `${host.name} has only ${codes}: ${host.try("status").stdout}`, SLOW_MS)
}

/** Lookups wait for a daemon only during its lease, of which a part has passed at the stop. A busy machine can exceed the rest. */
function mayHaveOutlastedLease({ machine }: SystemNode): boolean {
  const millisecondsOf = (event: string) =>
    Number(machine.run(`systemctl show ovl --value -p ${event}TimestampMonotonic`)) / 1_000
  return millisecondsOf("ActiveEnter") - millisecondsOf("ActiveExit") > LISTENER_LEASE_MS / 2
}

/** Upgrades a follower and then the others. Requests to port 8500 of the restarting daemon may fail. */
async function upgrade([one, two, three]: Hosts, traffic: Traffic): Promise<void> {
  const clientsOfPort = new Map([
    [one, "api"],
    [three, "scheduler"],
  ])
  for (const host of [two, one, three]) {
    operate(one, `${ovlCommand()[0]} node add ${host.name}`)
    const isSlow = mayHaveOutlastedLease(host)
    const failures = (await traffic.settle())
      .filter((line) => line.split(" ")[0] !== clientsOfPort.get(host))
      .filter((line) => !(isSlow && line.includes("bad address")))
    expect({ host: host.name, failures }).toEqual({ host: host.name, failures: [] })
    await untilWarns(host, host === three ? ANNOUNCED_WARNINGS : [...ANNOUNCED_WARNINGS, "versions_differ"])
  }
}

async function rehearse(cluster: TestCluster, released: string): Promise<void> {
  const hosts = await rentHosts(cluster, released)
  const [one, two] = hosts
  await setUp(cluster, hosts)
  prepare(hosts)
  await untilServed(cluster, hosts, 1)
  const traffic = startTraffic(cluster, hosts)
  await traffic.settle()

  await upgrade(hosts, traffic)
  expect(runJob(one)).toBe(JOB_OUTPUT)
  expect(operate(one, "ovl apply networks.yaml")).toBe("no changes")
  expect(await traffic.settle()).toEqual([])

  // A request to a replica that is just stopping fails with any release, so only the recovery counts from here on.
  deploy(hosts, 2)
  await untilServed(cluster, hosts, 2)
  await reboot(cluster, two)
  startWorkerTraffic(traffic, two)
  await untilServed(cluster, hosts, 2)
  await traffic.settle()
  for (const host of hosts) await untilWarns(host, ANNOUNCED_WARNINGS)
}

const describe = describeWithRelease("0.6.0", existsSync(TRAEFIK) ? null : "needs Traefik, which micromamba installs")

describe("three rented servers with Compose, Traefik and closed egress", (released) => {
  test(
    "keep working through the upgrade, a deploy and a reboot",
    () => withCluster({ nodes: [], start: false }, (cluster) => rehearse(cluster, released)),
    TEST_MS,
  )
})
