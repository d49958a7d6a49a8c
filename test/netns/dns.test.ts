/** Names inside workloads, with whole daemons on machines of their own (pains 43 to 45). */
import { afterAll, beforeAll, describe, expect, test } from "bun:test"
import { rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { RESOLV_CONF_CHECK_MS } from "../../src/agent/dns/host-resolvers.ts"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { type AskOptions, ask, exchange, startResolver, type TestResolver } from "../support/dns.ts"
import { outlast, until } from "../support/wait.ts"
import { describeAsRoot } from "../support/needs.ts"
import type { WorkloadView } from "../../src/model/workloads/workload.ts"
import { question, type TypeName } from "../../src/dns/test-messages.ts"
import { seededRandom } from "../support/seed.ts"

const RED_GATEWAY = "10.65.10.1"
const BLUE_GATEWAY = "10.65.20.1"
const UPSTREAM = "192.0.2.77"

describeAsRoot("names", () => {
  let cluster: TestCluster
  let one: TestNode
  let two: TestNode
  let resolvConf: string
  let resolver: TestResolver

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"], start: false })
    one = cluster.node("n1")
    two = cluster.node("n2")
    resolvConf = join(cluster.scratch, "resolv.conf")
    writeFileSync(resolvConf, "nameserver 127.0.0.1\nsearch corp.example\n")
    one.machine.run(`mount --bind ${resolvConf} /etc/resolv.conf`)
    // As on a host with systemd-resolved and a separate /run: the link is dangling.
    const etc = join(cluster.scratch, "etc")
    two.machine.sh(`cp -a /etc ${etc}; ln -sfn ../run/systemd/resolve/x ${etc}/resolv.conf; mount --bind ${etc} /etc`)
    resolver = await startResolver(one.machine, cluster.scratch, "127.0.0.1")
    await one.serve()
    await two.join(one)
    one.ovl("network create red --subnet 10.65.10.0/24")
    one.ovl("network create blue --subnet 10.65.20.0/24 --internal")
    one.ovl("network create green --subnet 10.65.30.0/24")
    one.ovl("run -d --network red --name web")
    one.ovl("run -d --network red,blue --name both")
    one.ovl("run -d --network blue --name vault")
    two.ovl("run -d --network red --name far")
    two.ovl("run -d --network green --name foreign")
  })
  afterAll(async () => {
    await resolver?.close()
    await cluster?.close()
  })

  const netns = (node: TestNode, workload: string) => node.machine.file(`/run/netns/ovl-${workload}`)
  const from = (workload: string, name: string, type: TypeName = "A", options: AskOptions & { at?: string } = {}) =>
    ask(netns(one, workload), options.at ?? RED_GATEWAY, name, type, options)
  const address = (node: TestNode, name: string) => node.endpoint(name).ip!.split("/")[0]!
  const inside = (workload: string, command: string) => one.try(["exec", workload, "sh", "-c", command])
  const resolves = (workload: string, name: string) => {
    const { status, stdout } = inside(workload, `getent ahostsv4 ${name}`)
    return status === 0 ? (stdout.split(/\s/)[0] ?? "") : "not found"
  }
  const setResolvers = async (text: string) => {
    writeFileSync(resolvConf, text)
    await outlast(RESOLV_CONF_CHECK_MS + 100)
  }

  test("as a program sees them: both names, addresses, others", () => {
    for (const [workload, name, ip] of [
      ["web", "far", address(two, "far")],
      ["web", "FAR.red", address(two, "far")],
      ["web", "web", address(one, "web")],
      ["web", "both", address(one, "both")],
      ["both", "vault", address(one, "vault")],
      ["both", "both.blue", address(one, "both.blue")],
      ["web", "www.example.com", UPSTREAM],
      ["web", "vault", UPSTREAM],
      ["vault", "web", "not found"],
      ["vault", "www.example.com", "not found"],
      ["web", "localhost", "127.0.0.1"],
    ] as const)
      expect([workload, name, resolves(workload, name)]).toEqual([workload, name, ip])
    // An unknown name is searched in the host's domain.
    expect(resolver.queries()).toContain("vault.corp.example A udp")
    expect(resolver.queries().filter((line) => /^(vault|web|far|both)(\.red|\.blue)? /.test(line))).toEqual([])
    expect(inside("web", `getent hosts ${address(two, "far")}`).stdout).toMatch(/\sfar(\s|$)/)
    expect(inside("web", "ping -c1 -W2 far").status).toBe(0)
  })

  test("by UDP and TCP: addresses and NODATA, none of it forwarded (pain 45)", async () => {
    for (const transport of ["udp", "tcp"] as const) {
      const before = resolver.queries().length
      expect(await from("web", "far", "A", { way: transport })).toBe(
        `NOERROR qr aa rd ra; far A?; far 1 A ${address(two, "far")}`,
      )
      expect(await from("web", "far.red", "AAAA", { way: transport })).toBe(
        "NOERROR qr aa rd ra; far.red AAAA?; far.red 1 SOA ns.ovl.invalid",
      )
      expect(await from("web", "nobody", "A", { way: transport })).toBe(
        "NXDOMAIN qr aa rd ra; nobody A?; . 1 SOA ns.ovl.invalid",
      )
      const reverse = `${address(two, "far").split(".").reverse().join(".")}.in-addr.arpa`
      expect(await from("web", reverse, "PTR", { way: transport })).toBe(
        `NOERROR qr aa rd ra; ${reverse} PTR?; ${reverse} 1 PTR far; ${reverse} 1 PTR far.red`,
      )
      expect(resolver.queries().slice(before)).toEqual([])
      expect(await from("web", "a.example", "A", { way: transport, edns: 4096 })).toBe(
        `NOERROR qr rd ra; a.example A?; a.example 60 A ${UPSTREAM}`,
      )
      expect(resolver.queries().at(-1)).toBe(`a.example A ${transport}`)
    }
  })

  test("an internal network forwards nothing, unless the workload is on another network too", async () => {
    const before = resolver.queries().length
    expect(await from("vault", "www.example.com", "A", { at: BLUE_GATEWAY })).toStartWith("NXDOMAIN")
    expect(resolver.queries()).toHaveLength(before)
    expect(await from("both", "www.example.com", "A", { at: BLUE_GATEWAY })).toContain(UPSTREAM)
    expect(await from("both", "both", "A", { at: BLUE_GATEWAY })).toMatch(
      /A 10\.65\.20\.\d+; both 1 A 10\.65\.10\.\d+$/,
    )
  })

  test("no names of foreign networks, and no answer from their gateways", async () => {
    const before = resolver.queries().length
    expect(await from("web", "foreign")).toStartWith("NXDOMAIN")
    expect(await from("web", "vault")).toStartWith("NXDOMAIN")
    expect(resolver.queries()).toHaveLength(before)
    expect(await from("web", "vault", "A", { at: BLUE_GATEWAY, timeoutMs: 500 })).toBe("silence")
  })

  test("uses no port of the workload, and opens nothing else in the hidden namespace", () => {
    expect(one.exec("web", "ss -Hlntu")).toBe("")
    const hidden = one.hidden("red")
    const listening = one.machine.run(`ip netns exec ${hidden} ss -Hlntu`).trim().split("\n")
    expect(listening.map((line) => line.split(/\s+/)[4]).sort()).toEqual([`${RED_GATEWAY}:53`, `${RED_GATEWAY}:53`])
    one.ovl(["run", "-d", "--network", "red", "--name", "own", "--", "sleep", "100"])
    expect(
      inside(
        "own",
        "command -v python3 >/dev/null || exit 0; timeout 5 python3 -c 'import socket; [socket.socket(2, t).bind((\"0.0.0.0\", 53)) for t in (1, 2)]'",
      ).status,
    ).toBe(0)
    one.ovl("rm --force own")
  })

  test("the files inside", () => {
    expect(one.exec("both", "cat /etc/resolv.conf")).toBe(
      `search corp.example\nnameserver ${RED_GATEWAY}\nnameserver ${BLUE_GATEWAY}\noptions ndots:0 timeout:2`,
    )
    expect(one.exec("web", "cat /etc/hosts")).toBe(
      `127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n${address(one, "web")}\tweb web.red`,
    )
  })

  test("with a dangling resolv.conf on the host, workloads are still resolved and others fail at once", () => {
    expect(two.exec("far", "cat /etc/resolv.conf")).toBe(`nameserver ${RED_GATEWAY}\noptions ndots:0 timeout:2`)
    expect(two.exec("far", "getent ahostsv4 web.red")).toStartWith(address(one, "web"))
    expect(two.try("exec far getent ahostsv4 www.example.com").status).not.toBe(0)
  })

  test("a workload keeps its own files when the host replaces its own by a rename", async () => {
    two.ovl("run -d --network red --name lives -- sleep 600")
    const { pid } = two.json<WorkloadView[]>("ps").find(({ name }) => name === "lives")!
    const seen = (file: string) => two.machine.run(`nsenter -t ${pid} -m cat /etc/${file}`)
    const own = [seen("resolv.conf"), seen("hosts")]
    expect(own[0]).toContain(RED_GATEWAY)
    two.machine.sh("cd /etc; echo nameserver 192.0.2.9 > new; mv new resolv.conf; echo 192.0.2.9 x > new; mv new hosts")
    expect(two.exec("lives", "cat /etc/resolv.conf")).toBe(own[0]!.trimEnd())
    two.machine.sh("cd /etc; echo nameserver 192.0.2.8 > new; mv new resolv.conf; echo 192.0.2.8 x > new; mv new hosts")
    await until(
      () => seen("resolv.conf") === own[0] && seen("hosts") === own[1],
      () => `the running process has its files again: ${seen("resolv.conf")}`,
    )
    // The rest of /etc is the host's.
    two.machine.sh("echo new > /etc/ovl-test")
    expect(two.exec("lives", "cat /etc/ovl-test")).toBe("new")
    two.ovl("rm --force lives")
  })

  test("within 200 ms of attach and detach every node gives the new answer (pain 43)", async () => {
    // The client returns when all nodes have followed; the promise is 200 ms after that.
    for (let round = 0; round < 3; round++) {
      two.ovl("run -d --network red --name comes")
      expect(await from("web", "comes")).toEndWith(`A ${address(two, "comes")}`)
      two.ovl("rm --force comes")
      await outlast(150)
      expect(await from("web", "comes")).toStartWith("NXDOMAIN")
      expect(await ask(netns(two, "far"), RED_GATEWAY, "comes")).toStartWith("NXDOMAIN")
    }
  })

  test("the listener exists from the first endpoint to the last, and again", async () => {
    for (let round = 0; round < 2; round++) {
      one.ovl("run -d --network green --name alone")
      expect(await from("alone", "foreign", "A", { at: "10.65.30.1" })).toContain(" A 10.65.30.")
      const hidden = one.hidden("green")
      one.ovl("rm --force alone")
      expect(one.machine.run("ip netns ls")).not.toContain(hidden)
    }
  })

  test("a replaced hidden namespace gets a new listener", async () => {
    const hidden = one.hidden("red")
    const inode = () => one.machine.try(`stat -Lc %i /run/netns/${hidden}`).stdout
    const before = inode()
    one.machine.run(`ip netns del ${hidden}`)
    // The old namespace lives on as long as a socket is open in it.
    await until(() => inode() !== "" && inode() !== before, "it is made anew", 14_000)
    const listening = () => one.machine.try(`ip netns exec ${hidden} ss -Hlntu`).stdout.trim().split("\n")
    await until(() => listening().length === 2, "it is listened in")
    let answer = ""
    for (let tries = 0; tries < 50 && !answer.includes(" A "); tries++)
      answer = await from("web", "far", "A", { timeoutMs: 100 }).catch(() => "no way")
    expect(answer).toEndWith(` A ${address(two, "far")}`)
  })

  test("malformed packets, a flood and idle connections do not affect others", async () => {
    const client = netns(one, "web")
    const random = seededRandom()
    for (let n = 0; n < 300; n++) {
      const bytes = random.bytes(n % 90)
      void exchange(client, RED_GATEWAY, bytes, { timeoutMs: 50, way: n % 4 === 0 ? "tcp" : "udp" })
    }
    const reply = question("web", "A", { flags: 0x8180 })
    expect(await exchange(client, RED_GATEWAY, reply, { timeoutMs: 200 })).toBeNull()
    const endless = new Uint8Array(10_000).fill(0xff)
    expect(await exchange(client, RED_GATEWAY, endless, { timeoutMs: 1_000, way: "tcp" })).toBeNull()
    expect(await from("both", "web", "A", { way: "tcp" })).toContain(" A ")
    expect(one.try("status").status).toBe(0)
  })

  describe("the host's resolvers", () => {
    let dead: TestResolver
    let refusing: TestResolver
    beforeAll(async () => {
      dead = await startResolver(one.machine, cluster.scratch, "127.0.0.2", -1)
      refusing = await startResolver(one.machine, cluster.scratch, "127.0.0.3", 5)
    })
    afterAll(async () => {
      await dead?.close()
      await refusing?.close()
    })

    test("a changed resolv.conf takes effect; resolvers that refuse or are silent are skipped", async () => {
      await setResolvers("nameserver 127.0.0.3\nnameserver 127.0.0.2\nnameserver 127.0.0.1\n")
      expect(await from("web", "b.example")).toContain(UPSTREAM)
      expect(refusing.queries()).toContain("b.example A udp")
      expect(dead.queries()).toContain("b.example A udp")
    })

    test("without a resolver, unknown names fail and workloads are still resolved", async () => {
      await setResolvers("nameserver 127.0.0.2\n")
      expect(await from("web", "c.example", "A", { timeoutMs: 2_000 })).toBe("SERVFAIL qr rd ra; c.example A?")
      const before = performance.now()
      expect(inside("web", "getent ahostsv4 d.example").status).not.toBe(0)
      const tookMs = performance.now() - before
      process.stderr.write(`a name that nobody knows, no resolver answering: ${tookMs.toFixed(0)} ms\n`)
      expect(resolves("web", "far")).toBe(address(two, "far"))
      await setResolvers("nameserver 127.0.0.9\n")
      expect(await from("web", "e.example", "A", { timeoutMs: 2_000 })).toStartWith("SERVFAIL")
      await setResolvers("nameserver 127.0.0.1\n")
      expect(await from("web", "f.example")).toContain(UPSTREAM)
    })
  })

  test("a resolver whose address lies in a network of the workload is queried from the host (pain 44)", async () => {
    one.machine.run("ip addr add 10.65.10.53/32 dev lo")
    const inRange = await startResolver(one.machine, cluster.scratch, "10.65.10.53")
    try {
      await setResolvers("nameserver 10.65.10.53\n")
      expect(await from("web", "g.example")).toContain(UPSTREAM)
      expect(inRange.queries()).toEqual(["g.example A udp"])
    } finally {
      await inRange.close()
      await setResolvers("nameserver 127.0.0.1\n")
      one.machine.run("ip addr del 10.65.10.53/32 dev lo")
    }
  })

  test("workloads keep their names over a restart of the daemon", async () => {
    one.ovl([
      "run",
      "-d",
      "--network",
      "red",
      "--name",
      "old",
      "--",
      "sh",
      "-c",
      "while sleep 0.1; do getent hosts far; done",
    ])
    const far = address(two, "far")
    await one.stop("SIGKILL")
    expect(await from("web", "far", "A", { timeoutMs: 300 })).toBe("silence")
    // As a version without DNS left them: an old /etc/hosts, and the host's resolvers.
    const file = (name: string) => one.machine.file(`/run/ovl/workloads/old/${name}`)
    writeFileSync(file("hosts"), "10.65.10.99\tfar\n")
    writeFileSync(file("resolv.conf"), "nameserver 127.0.0.1\n")
    for (const name of ["hosts.written", "resolv.conf.written"]) rmSync(file(name))
    await one.resume()
    await until(() => resolves("web", "far") === far, "names are back")
    const logged = () => one.ovl("logs old").trim().split("\n").at(-1) ?? ""
    await until(
      () => logged().startsWith(`${far} `),
      () => `the old command sees them too: ${logged()}`,
    )
    one.ovl("rm --force old")
  })

  test("a network without DNS is a problem of the node until it works; queries are counted", async () => {
    const hiddenOfRed = one.hidden("red")
    await one.stop("SIGKILL")
    const listening = 'require("net").createServer().listen(53, "0.0.0.0", () => console.log("listens"))'
    const inTheWay = one.machine.start(["ip", "netns", "exec", hiddenOfRed, process.execPath, "-e", listening])
    await inTheWay.waitForOutput("listens")
    await one.resume()
    const problems = () => one.status().problems.filter(({ code }) => code === "names_not_served")
    await until(() => problems().length > 0, "it is told")
    expect(problems()).toMatchObject([
      { level: "error", message: expect.stringMatching(/^network red: .*10\.65\.10\.1: /) },
    ])
    expect(one.status()).toMatchObject({ health: "degraded", kernel: { inSync: true } })
    // The other networks are served meanwhile.
    expect(await from("both", "vault", "A", { at: BLUE_GATEWAY })).toContain(address(one, "vault"))
    inTheWay.signal("SIGKILL")
    await until(() => problems().length === 0, "it is served again")
    expect(await from("web", "far")).toContain(address(two, "far"))
    const numbers = await (await fetch("http://ovl/metrics", { unix: one.machine.file("/run/ovl/ovl.sock") })).text()
    expect(numbers).toMatch(/^ovl_dns_questions_total\{way="udp",result="ok"\} [1-9]/m)
    expect(numbers).toMatch(/^ovl_dns_networks 2$/m)
    expect(numbers).toMatch(/^ovl_dns_forward_failures_total 0$/m)
  })
})
