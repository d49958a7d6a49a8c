/**
 * ovl beside the real firewalls of Debian, each started before and after it: workloads keep their traffic, the number of
 * ovl's rules stays the same for a minute, and `ovl down` leaves none. `make test SUITE=firewalls` unpacks ufw and firewalld first.
 */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { join } from "node:path"
import { ROOT } from "../support/environment.ts"
import { OUTSIDE, TestCluster, type TestNode } from "../support/cluster.ts"
import { DockerHost, whyNoDockerIptables } from "../support/docker-host.ts"
import { FIREWALLD_SETUP, startFirewalld, UFW_SETUP } from "../support/firewalls.ts"
import { until, watchForAbsence } from "../support/wait.ts"
import { NATIVE_RULES } from "../support/native-rules.ts"
import { describeAsRoot } from "../support/needs.ts"
import { ask, runMember } from "../support/service-ports.ts"
import { mountPackages } from "../support/unpacked-packages.ts"
import { pings } from "../support/tunnel.ts"

const PACKAGES = join(ROOT, ".cache/firewalls")
const UDP_ECHO = [process.execPath, join(ROOT, "test/support/udp-echo.ts")]
const OBSERVED_MS = 60_000
const TIMEOUT_MS = 240_000
const FILTER_RULES = "iptables -P FORWARD DROP; iptables -I INPUT -s 198.51.100.1 -j DROP"

interface Firewall {
  name: string
  /** A script that runs before ovl in either order. */
  setup?: string
  start: (node: TestNode) => unknown
  /** Matches the commands in the hints of `ovl doctor` that open this firewall. */
  remedy?: RegExp
  /** None of its rules needs VXLAN to be tracked. */
  isStateless?: boolean
}

const engines: DockerHost[] = []

const FIREWALLS: Firewall[] = [
  { name: "iptables-nft", isStateless: true, start: ({ machine }) => machine.sh(FILTER_RULES) },
  {
    name: "iptables-legacy",
    setup: `for tool in ip{,6}tables{,-save,-restore}; do ln -sf xtables-legacy-multi /usr/sbin/$tool; done`,
    start: ({ machine }) => machine.sh(FILTER_RULES),
  },
  { name: "native", start: ({ machine }) => machine.run("nft -f -", { input: NATIVE_RULES }) },
  {
    name: "ufw",
    setup: UFW_SETUP,
    start: ({ machine }) => machine.run("ufw --force enable", { timeoutMs: TIMEOUT_MS }),
    remedy: /ufw allow .*/g,
  },
  {
    name: "firewalld",
    setup: FIREWALLD_SETUP,
    start: ({ machine }) => startFirewalld(machine),
    remedy: /firewall-cmd .*/g,
  },
  {
    name: "docker",
    // Docker's nftables back end chooses its NAT by verdict maps, which ovl does not follow.
    isStateless: whyNoDockerIptables() === null,
    start: (node) => {
      const engine = new DockerHost(node)
      engines.push(engine)
      return engine.start()
    },
  },
]

type ListedRule = { family: string; table: string; chain: string }

/** Counts the rules in ovl's chains and the jumps to them, by chain. Those of the legacy backend count together. */
function ruleCounts({ machine }: TestNode): Record<string, number> {
  const isOwn = (rule: ListedRule | string) => /OVL-|"table":"ovl/.test(JSON.stringify(rule))
  const { nftables } = machine.json<{ nftables: { rule?: ListedRule }[] }>("nft -j list ruleset")
  const rules = nftables.flatMap(({ rule }) => rule ?? []).filter(isOwn)
  const legacy = machine.run("iptables-legacy-save").split("\n").filter(isOwn)
  const chains = [
    ...rules.map(({ family, table, chain }) => `${family} ${table} ${chain}`),
    ...legacy.map(() => "legacy"),
  ]
  const counts: Record<string, number> = {}
  for (const chain of chains) counts[chain] = (counts[chain] ?? 0) + 1
  return counts
}

/** The output of the first ping that fails, to the peer or to the outside; otherwise null. */
function failedPing(node: TestNode): string | null {
  for (const to of ["peer", OUTSIDE]) {
    const { status, stdout, stderr } = node.try(`exec ${node.name} ping -c 1 -W 2 ${to}`)
    if (status !== 0) return `${to}: ${stdout}${stderr}`
  }
  return null
}

const hasTraffic = (node: TestNode) => failedPing(node) === null

describeAsRoot("beside other firewalls", () => {
  let cluster: TestCluster

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["server"] })
    cluster.node("server").ovl("network create red")
    cluster.node("server").ovl("run -d --network red --name peer")
  })
  afterAll(async () => {
    for (const engine of engines) await engine.close()
    await cluster.close()
  })

  const expectPublished = async (node: TestNode) => {
    const server = node.machine.start(["ip", "netns", "exec", `ovl-${node.name}`, ...UDP_ECHO, "serve", "53", "port"])
    await server.waitForOutput("listens")
    const client = cluster.outside.start([...UDP_ECHO, "ask", node.address, "5300"])
    client.write("answer of")
    await client.waitForOutput("answer of port")
    for (const each of [client, server]) each.signal("SIGKILL")
  }

  const startBoth = async ({ name, setup, start, remedy, isStateless }: Firewall, order: string) => {
    const node = await cluster.addNode(`${name}-${order}`)
    mountPackages(node.machine, PACKAGES)
    node.machine.sh(`set -e\n${setup ?? ""}`)
    if (order === "before") await start(node)
    await node.join(cluster.node("server"))
    node.ovl(`run -d --network red --name ${node.name} -p 5300:53/udp`)
    if (order === "after") await start(node)
    if (remedy) {
      expect(hasTraffic(node)).toBe(false)
      const { stdout } = node.try("doctor -v", { timeoutMs: TIMEOUT_MS })
      expect(stdout).toMatch(remedy)
      for (const command of new Set(stdout.match(remedy))) node.machine.sh(command)
    }
    await until(() => hasTraffic(node), "the workload reaches its peer and the outside")
    await until(() => node.status().health === "ok", "the node is healthy")
    const isUntracked = () => node.machine.run("nft list tables").includes("ovl-notrack")
    await until(() => isUntracked() === (isStateless ?? false), "VXLAN is tracked only where a rule needs it")
    await expectPublished(node)
    // Docker's chain gets a jump too, which traffic does not wait for.
    if (name === "docker" && whyNoDockerIptables() === null)
      await until(() => node.machine.run("iptables -S DOCKER-USER").includes("OVL"), "the jump")
  }

  for (const firewall of FIREWALLS)
    for (const order of ["before", "after"])
      test(`${firewall.name}, started ${order} ovl`, () => startBoth(firewall, order), TIMEOUT_MS)

  test(
    "doctor says so if firewalld runs and its rules cannot be listed",
    () => {
      const node = cluster.node("firewalld-before")
      const program = node.machine.sh("command -v nft").trim()
      node.machine.run(`mount --bind /bin/false ${program}`)
      const { stdout } = node.try("doctor -v", { timeoutMs: TIMEOUT_MS })
      node.machine.run(`umount ${program}`)
      expect(stdout).toMatch(/^warning +firewalld .*nft cannot list its rules/im)
      expect(stdout).toContain("VXLAN passes")
    },
    TIMEOUT_MS,
  )

  test(
    "a service's port passes each, as entry node and as the member's",
    async () => {
      const nodes = cluster.nodes.slice(1)
      for (const node of nodes) await runMember(node, `web-${node.name}`, "--network red --label app=web")
      const server = cluster.node("server")
      server.ovl("service create web --network red --select label:app=web --check none --port 80 -p 8080:80")
      const askAt = ({ address }: TestNode) => ask({ machine: cluster.outside, source: OUTSIDE }, address, 8080)
      const byServer = nodes.map(() => askAt(server))
      expect(byServer.sort()).toEqual(nodes.map(({ name }) => `web-${name} ${OUTSIDE} 1`).sort())
      for (const node of nodes) expect(askAt(node), node.name).toEndWith(` ${OUTSIDE} 1`)
    },
    TIMEOUT_MS,
  )

  test(
    "a service's port passes firewalld's reverse path filter for IPv6",
    async () => {
      const server = cluster.node("server")
      const member = cluster.node("firewalld-before")
      expect(member.machine.run("nft list table inet firewalld")).toContain("fib saddr . mark . iif oif missing drop")
      cluster.outside.run("ip addr add 2001:db8:1::1/64 dev eth0 nodad")
      server.machine.run("ip addr add 2001:db8:1::2/64 dev eth0 nodad")
      member.machine.run("ip addr add 2001:db8:1::3/64 dev eth0 nodad")
      server.ovl("network create dual --subnet 10.65.20.0/24 --subnet fd00:65:20::/64")
      await runMember(member, "six", "--network dual")
      server.ovl("service create six --network dual --check none --port 80 -p 8086:80")
      for (const address of ["2001:db8:1::2", "2001:db8:1::3"])
        expect(ask({ machine: cluster.outside }, address, 8086), address).toBe("six 2001:db8:1::1 1")
    },
    TIMEOUT_MS,
  )

  test(
    "a secure network passes each, after the commands that doctor prints",
    async () => {
      const server = cluster.node("server")
      server.ovl("network create vault --secure")
      server.ovl("run -d --network vault --name safe")
      for (const node of cluster.nodes.slice(1)) {
        const name = `safe-${node.name}`
        node.ovl(`run -d --network vault --name ${name}`)
        const { stdout } = node.try("doctor -v", { timeoutMs: TIMEOUT_MS })
        for (const command of new Set(stdout.match(/(firewall-cmd|ufw allow) .*/g))) node.machine.sh(command)
        await until(() => pings(node, name, "safe", { waitSeconds: 2 }), `${name} reaches its peer`)
      }
    },
    TIMEOUT_MS,
  )

  test(
    "the number of rules is the same after a minute, and 0 after down",
    async () => {
      const counts = new Map(cluster.nodes.slice(1).map((node) => [node, ruleCounts(node)]))
      expect([...counts.values()]).not.toContainEqual({})
      await watchForAbsence(OBSERVED_MS)
      for (const [node, count] of counts) expect([ruleCounts(node), failedPing(node)], node.name).toEqual([count, null])
      // A node that goes down takes members out of services, which changes the rules of the other nodes.
      for (const node of counts.keys()) {
        node.ovl("down")
        expect(ruleCounts(node), node.name).toEqual({})
      }
    },
    TIMEOUT_MS,
  )
})
