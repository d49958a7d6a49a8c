/** Names on a host with Debian's systemd-resolved and nscd, and beside domains whose servers do not answer. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { DNS_FORWARDS_MAX, DNS_FORWARDS_PER_CLIENT_MAX } from "../../src/dns/pending-queries.ts"
import type { WorkloadView } from "../../src/model/workloads/workload.ts"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { addressesIn, ask, DEAD_DOMAIN, SLOW_DOMAIN, startResolver } from "../support/dns.ts"
import type { Background } from "../support/host.ts"
import { describeUnless, NOT_ROOT } from "../support/needs.ts"
import { API, RESOLVER } from "../support/outside.ts"
import { NSS_RESOLVE } from "../support/profiles.ts"
import { NO_RESOLVED, RESOLVED_PACKAGES, setHostSources, startNscd, startResolved } from "../support/resolved.ts"
import { mountPackages } from "../support/unpacked-packages.ts"
import { eventually, until, WAIT_TIMEOUT_MS } from "../support/wait.ts"

const ZONE = { "edge.cdn.test": [API], "api.example.test": [API], [`www.${SLOW_DOMAIN}`]: [API] }
/** The first three numbers of each network's addresses. */
const PREFIXES = { red: "10.71.0", green: "10.72.0", blue: "10.73.0" }

let cluster: TestCluster
let node: TestNode

async function startNode(): Promise<void> {
  cluster = await TestCluster.start({ nodes: ["n1"], start: false })
  node = cluster.node("n1")
  cluster.outside.run(`ip addr add ${RESOLVER} dev lo`)
  await startResolver(cluster.outside, cluster.scratch, RESOLVER, ZONE)
  mountPackages(node.machine, RESOLVED_PACKAGES)
  node.machine.run("sysctl -qw net.ipv4.conf.all.rp_filter=2")
  await startResolved(node.machine, [`DNS=${RESOLVER}`])
  await node.serve()
}

/** Looks up each line of its input in a new process, and prints the line with the first address or `none`. */
const LOOKUP_LOOP = 'while read -r name; do echo "$name: $(getent hosts $name || echo none)"; done'
const DB = "10.71.0.9"
const LAB = `name: small
networks: { lan: { subnet: 10.9.0.0/24 } }
workloads: { app: { network: lan }, client: { network: lan } }
`

describeUnless(NOT_ROOT, NO_RESOLVED)("a C library that asks the host by a socket", () => {
  /** The command of a workload that has started before the host had such a socket in its nsswitch.conf. */
  let early: Background
  const firstWord = (output: string) => output.split(/\s/)[0] || "none"
  const found = (line: string, name: string) => firstWord(node.try(`${line} -- getent hosts ${name}`).stdout)
  const names = () => node.status().observations!.find((each) => each.subject?.startsWith("red at"))

  async function foundByEarly(name: string): Promise<string> {
    const before = early.stdout.length
    early.write(`${name}\n`)
    await until(() => early.stdout.slice(before).endsWith("\n"), `the lookup of ${name} ends`)
    return firstWord(early.stdout.slice(before + `${name}: `.length))
  }

  async function expectDbEverywhere(): Promise<void> {
    await eventually("the running command finds db", async () => (await foundByEarly("db")) === DB, WAIT_TIMEOUT_MS)
    const lines = ["run --network red", "exec db", "exec early"]
    expect(lines.map((line) => found(line, "db."))).toEqual([DB, DB, DB])
  }

  beforeAll(async () => {
    await startNode()
    node.ovl(`network create red --subnet ${PREFIXES.red}.0/24`)
    node.ovl(`run -d --network red --name db --ip ${DB}`)
    early = node.machine.start([
      ...node.program,
      ..."run -i --network red --name early -- sh -c".split(" "),
      LOOKUP_LOOP,
    ])
    await foundByEarly("db")
    setHostSources(node.machine, NSS_RESOLVE)
    expect(firstWord(node.machine.run("getent -s resolve hosts api.example.test"))).toBe(API)
  })
  afterAll(() => cluster.close())

  test("with nss-resolve, programs find workloads", expectDbEverywhere)

  test("with an nscd that starts later, and starts again, programs find workloads", async () => {
    for (let round = 0; round < 2; round++) {
      await using _ = await startNscd(node.machine)
      await expectDbEverywhere()
    }
  })

  test("closed egress refuses a name that the host's programs resolve", async () => {
    await using _ = await startNscd(node.machine)
    node.ovl("network create shut --closed-egress")
    node.ovl("rule add shut --from any --to dns:api.example.test")
    const answers = ["api.example.test", "edge.cdn.test"].map((name) => found("run --network shut", name))
    expect(answers).toEqual([API, "none"])
  })

  test("the other databases of the host's nsswitch.conf reach a running workload", async () => {
    node.machine.run(["sed", "-i", "$ a sudoers: files", "/etc/nsswitch.conf"])
    const { pid } = node.get<WorkloadView[]>("workloads").find(({ name }) => name === "early")!
    const seen = () => node.machine.run(`cat /proc/${pid}/root/etc/nsswitch.conf`)
    await until(() => /^hosts: files dns$.*^sudoers: files$/ms.test(seen()), seen)
  })

  test("a running workload has the host's further sources of names only while its egress is open", async () => {
    setHostSources(node.machine, `${NSS_RESOLVE} wins`)
    node.ovl("network create later")
    node.ovl("run -d --network later --name office -- sleep 3600")
    const { pid } = node.get<WorkloadView[]>("workloads").find(({ name }) => name === "office")!
    const seen = () => node.machine.run(`grep ^hosts /proc/${pid}/root/etc/nsswitch.conf`).trim()
    await until(() => seen() === "hosts: files dns wins", seen)
    const [closed, opened] = ["--closed-egress", "--no-closed-egress"].map((option) => {
      node.ovl(`network update later ${option}`)
      return seen()
    })
    expect({ closed, opened }).toEqual({ closed: "hosts: files dns", opened: "hosts: files dns wins" })
  })

  test("the commands of a lab find its workloads", async () => {
    await using _ = await startNscd(node.machine)
    node.machine.sh("mount -t tmpfs state /var/lib; cat > /run/lab.yaml", { input: LAB })
    const script = `getent hosts app; ${node.program.join(" ")} lab exec client getent hosts app`
    const output = node.ovl([..."lab run /run/lab.yaml --in client -- sh -ec".split(" "), script], {
      timeoutMs: 120_000,
    })
    expect(output).toMatch(/^10\.9\.0\.\d+ +app\n10\.9\.0\.\d+ +app$/)
  }, 120_000)

  test("status and doctor do not say that names work while only the programs fail", async () => {
    node.ovl(["exec", "early", "--", "sh", "-c", `echo 'hosts: ${NSS_RESOLVE}' > /etc/nsswitch.conf`])
    expect(await foundByEarly("db")).toBe("none")
    // A new daemon probes at once.
    await node.stop()
    await node.serve()
    await until(
      () => (names()?.state ?? "not_observed") !== "not_observed",
      "the names are observed",
      2 * WAIT_TIMEOUT_MS,
    )
    expect(names()).toMatchObject({ state: "failing", detail: expect.stringContaining("programs in early") })
    expect(node.try("doctor -v").stdout).toMatch(/names +fails .*programs in early/)
    const { hint } = node.status().problems.find(({ code }) => code === "names_not_served")!
    expect(hint).toContain("`hosts: files dns`")
    node.ovl(["exec", "early", "--", "sh", "-c", "echo 'hosts: files myhostname dns' > /etc/nsswitch.conf"])
    await until(() => names()?.state === "working", "the lookup of a program succeeds")
  }, 120_000)
})

describeUnless(NOT_ROOT, NO_RESOLVED)("a dead domain", () => {
  const netnsOf = new Map<string, string>()
  const tenantOf = (network: string) => `--tenant ${network === "blue" ? "acme" : "default"}`
  const lookUp = (network: keyof typeof PREFIXES, name: string, workload = `${network}-0`) =>
    ask(netnsOf.get(workload)!, `${PREFIXES[network]}.1`, name, "A", { timeoutMs: WAIT_TIMEOUT_MS })

  function run(network: string, name: string): void {
    node.ovl(`run -d --network ${network} --name ${name} ${tenantOf(network)}`)
    const endpoints = node.json<{ name: string; netns: string }[]>(`endpoint ls ${tenantOf(network)}`)
    netnsOf.set(name, node.machine.file(endpoints.find((each) => each.name === name)!.netns))
  }

  beforeAll(async () => {
    await startNode()
    node.ovl("tenant create acme")
    for (const [network, prefix] of Object.entries(PREFIXES)) {
      node.ovl(`network create ${network} --subnet ${prefix}.0/24 ${tenantOf(network)}`)
      run(network, `${network}-0`)
    }
  })
  afterAll(() => cluster.close())

  test("one lookup of it is no fault of the resolver on loopback, nor of a firewall rule", async () => {
    const observed = () => node.status().observations!.find((each) => each.function === "outside_names")!
    expect(addressesIn(await lookUp("red", "api.example.test"))).toEqual([API])
    await until(() => observed().state === "working", "the answer is observed")
    expect(await lookUp("red", `www.${DEAD_DOMAIN}`)).toStartWith("SERVFAIL")
    await until(() => observed().state !== "working", "the silence is judged")
    expect(observed()).toMatchObject({
      subject: "127.0.0.53",
      detail: expect.stringContaining("names may be at fault"),
    })
  })

  test("after a lookup of it, another network still gets an answer that takes a while", async () => {
    expect(await lookUp("red", `mail.${DEAD_DOMAIN}`)).toStartWith("SERVFAIL")
    expect(addressesIn(await lookUp("green", `www.${SLOW_DOMAIN}`))).toEqual([API])
  })

  test("a network whose queries for it fill the limits does not fail other networks and tenants", async () => {
    const workloads = Array.from({ length: DNS_FORWARDS_MAX / DNS_FORWARDS_PER_CLIENT_MAX }, (_, at) => `red-${at + 1}`)
    for (const name of workloads) run("red", name)
    const fill = async () => {
      const waiting: Promise<string>[] = []
      for (const workload of workloads) {
        for (let at = 0; at < DNS_FORWARDS_PER_CLIENT_MAX; at++)
          waiting.push(lookUp("red", `n${at}.${DEAD_DOMAIN}`, workload))
        // The listener answers in order, so it has read the workload's queries after this one.
        await lookUp("red", "red-0", workload)
      }
      const answers = await Promise.all((["green", "blue"] as const).map((each) => lookUp(each, "api.example.test")))
      await Promise.all(waiting)
      return answers.flatMap(addressesIn)
    }
    node.machine.sh(`rm /etc/resolv.conf; echo nameserver ${RESOLVER} > /etc/resolv.conf`)
    await until(() => node.status().observations!.some(({ subject }) => subject === RESOLVER), "the resolver is in use")
    const byResolver = await fill()
    node.ovl(`name add red ${DEAD_DOMAIN} --forward ${RESOLVER}`)
    for (const each of ["green", "blue"])
      node.ovl(`name add ${each} example.test --forward ${RESOLVER} ${tenantOf(each)}`)
    expect({ byResolver, byZone: await fill() }).toEqual({ byResolver: [API, API], byZone: [API, API] })
  })
})
