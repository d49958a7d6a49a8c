/** Published ports: sources and addresses that reach them, and those that do not. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { resolve } from "node:path"
import { OUTSIDE_UNDERLAY, TestCluster, type TestNode } from "../support/cluster.ts"
import type { TestHost } from "../support/host.ts"
import { until, untilSync } from "../support/wait.ts"
import { describeAsRoot, notInstalled, testUnless } from "../support/needs.ts"

/** Answers each connection and datagram with a word and the source address. */
const SERVER = `
const port = Number(process.argv.at(-2)), word = process.argv.at(-1)
const from = (address) => word + " to " + String(address).replace("::ffff:", "")
require("net").createServer((s) => s.on("error", () => {}).end(from(s.remoteAddress))).listen(port, "0.0.0.0")
const udp = require("dgram").createSocket("udp4")
udp.on("message", (_, who) => udp.send(from(who.address), who.port, who.address))
udp.bind(port)
`

/** Sends UDP requests from one port continuously, and prints each answer. */
const ASKER = `
const [address, port] = process.argv.slice(-2)
const udp = require("dgram").createSocket("udp4")
udp.on("message", (answer) => console.log(String(answer)))
udp.on("error", () => {})
udp.bind(25000)
setInterval(() => udp.send("?", Number(port), address), 20)
`

const FLUSH_RULESET = `${process.execPath} ${resolve(import.meta.dir, "../support/flush-ruleset.ts")}`

describeAsRoot("published ports", () => {
  let cluster: TestCluster
  let one: TestNode
  let two: TestNode
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"] })
    one = cluster.node("n1")
    two = cluster.node("n2")
    one.ovl("network create red --subnet 10.65.10.0/24")
    one.ovl("network create inner --subnet 10.65.30.0/24 --internal")
    serve(one, "web", "-p 8080:80,5300:53/udp,9000-9009:7000-7009,127.0.0.1:8081:80")
    one.ovl("run -d --network red --name neighbour")
    two.ovl("run -d --network red --name far")
    for (const port of [80, 53, 7004]) listen(one, "web", port)
  })
  afterAll(() => cluster.close())

  const listen = (node: TestNode, workload: string, port: number) => {
    node.machine.start(["ip", "netns", "exec", `ovl-${workload}`, process.execPath, "-e", SERVER, String(port), "web"])
    untilSync(() => node.machine.run(`ip netns exec ovl-${workload} ss -Hltn sport = ${port}`).includes(String(port)))
  }
  const serve = (node: TestNode, name: string, ports: string) =>
    node.ovl(`run -d --network red --name ${name} ${ports}`)

  const fromMachine = (machine: TestHost, address: string, port: number) =>
    machine.try(["bash", "-c", ask(address, port)]).stdout
  const fromWorkload = (node: TestNode, workload: string, address: string, port: number) =>
    node.try(["exec", workload, "bash", "-c", ask(address, port)]).stdout

  test("are reachable from outside, and the workload sees the source address", () => {
    expect(fromMachine(cluster.outside, one.address, 8080)).toBe(`web to ${OUTSIDE_UNDERLAY}`)
    expect(fromMachine(cluster.outside, one.address, 9004)).toBe(`web to ${OUTSIDE_UNDERLAY}`)
    expect(cluster.outside.run(["bash", "-c", askUdp(one.address, 5300)])).toBe(`web to ${OUTSIDE_UNDERLAY}`)
    // A port published on 127.0.0.1 is not reachable from outside.
    expect(fromMachine(cluster.outside, one.address, 8081)).toBe("")
    expect(fromMachine(cluster.outside, one.address, 9010)).toBe("")
  })

  test("are reachable from the host itself, on all its addresses", () => {
    expect(fromMachine(one.machine, one.address, 8080)).toBe(`web to ${one.address}`)
    expect(fromMachine(one.machine, "127.0.0.1", 8080)).toBe("web to 172.18.0.1")
    expect(fromMachine(one.machine, "127.0.0.1", 8081)).toBe("web to 172.18.0.1")
    expect(fromMachine(one.machine, "172.18.0.1", 8080)).toBe("web to 172.18.0.1")
    expect(one.machine.run(["bash", "-c", askUdp("127.0.0.1", 5300)])).toBe("web to 172.18.0.1")
  })

  test("are reachable from a neighbour, the workload itself, and a workload of another node (pain 41)", () => {
    expect(fromWorkload(one, "neighbour", one.address, 8080)).toBe("web to 172.18.0.1")
    expect(fromWorkload(one, "neighbour", "172.18.0.1", 8080)).toBe("web to 172.18.0.1")
    expect(fromWorkload(one, "web", one.address, 8080)).toBe("web to 172.18.0.1")
    expect(fromWorkload(two, "far", one.address, 8080)).toBe(`web to ${two.address}`)
    // No ICMP redirect to a direct path, which port isolation would block.
    expect(fromWorkload(one, "neighbour", one.address, 8080)).toBe("web to 172.18.0.1")
    // Other ports are not reachable.
    expect(fromWorkload(one, "neighbour", one.address, 8081)).toBe("")
    expect(fromWorkload(one, "neighbour", "172.18.0.2", 80)).toBe("")
  })

  test("are reachable from a neighbour with and without br_netfilter (pain 41)", async () => {
    const isolated = (wanted: boolean) => () => {
      const device = `ovl${one.endpoint("web").id.slice(0, 12)}`
      return one.machine.run(`ip -d link show ${device}`).includes(wanted ? "isolated on" : "hairpin on")
    }
    for (const on of [false, true]) {
      one.machine.run(`sysctl -qw net.bridge.bridge-nf-call-iptables=${on ? 1 : 0}`)
      await until(isolated(!on), `bridged frames pass the rules: ${on}`, 15_000)
      expect(fromWorkload(one, "neighbour", one.address, 8080)).toBe("web to 172.18.0.1")
      expect(fromWorkload(one, "neighbour", one.address, 8080)).toBe("web to 172.18.0.1")
      expect(fromWorkload(one, "web", one.address, 8080)).toBe("web to 172.18.0.1")
      expect(fromWorkload(one, "neighbour", "172.18.0.2", 80)).toBe("")
    }
  })

  test("a used port is rejected with exit status 4 and leaves nothing", () => {
    const refused = (ports: string) => {
      const done = one.try(`run -d --network red --name late ${ports} --json`)
      return [done.status, (JSON.parse(done.stderr) as { error: { code: string } }).error.code]
    }
    expect(refused("-p 8080:81")).toEqual([4, "port_taken"])
    expect(refused(`-p ${one.address}:9009:81`)).toEqual([4, "port_taken"])
    expect(refused("-p 8500:80")).toEqual([4, "port_taken"])
    expect(refused("-p 8300:80")).toEqual([4, "port_taken"])
    expect(refused("-p 81:81 -p 81:82")).toEqual([4, "port_taken"])
    expect(refused("-p 192.168.1.99:81:81")).toEqual([2, "address_not_here"])
    expect(refused("-p 4789:4789/udp")).toEqual([2, "port_mapping_invalid"])
    expect(one.try("run -d --network inner --name late -p 81:81").status).toBe(2)
    expect(one.json<{ name: string }[]>("ps").map((each) => each.name)).toEqual(["web", "neighbour"])
    // It is free on another node, address or protocol.
    two.ovl("run -d --network red --name other -p 8080:80")
    two.ovl("rm --force other")
  })

  test("are shown by the commands", () => {
    expect(one.endpoint("web").ports).toContainEqual({
      protocol: "tcp",
      address: null,
      hostPort: 9000,
      port: 7000,
      count: 10,
    })
    expect(one.ovl("ps")).toContain("0.0.0.0:8080->80/tcp, 0.0.0.0:5300->53/udp, 0.0.0.0:9000-9009->7000-7009/tcp")
    expect(one.endpoint("neighbour").ports).toEqual([])
  })

  test("the API on 127.0.0.1 is not reachable from the network or workloads, although route_localnet is on", () => {
    expect(one.machine.run("sysctl -n net.ipv4.conf.ovl_gwbridge.route_localnet").trim()).toBe("1")
    expect(one.machine.run("sysctl -n net.ipv4.conf.eth0.route_localnet").trim()).toBe("0")
    expect(fromMachine(one.machine, "127.0.0.1", 8500)).not.toBe("")
    const asks = (prefix: string[], device: string, gateway: string) => {
      // A namespace that routes 127.0.0.1 to the node.
      one.machine.run([...prefix, "sysctl", "-qw", `net.ipv4.conf.${device}.route_localnet=1`])
      one.machine.run([...prefix, "ip", "addr", "flush", "dev", "lo"])
      one.machine.run([...prefix, "ip", "route", "add", "127.0.0.1", "via", gateway, "dev", device])
      return one.machine.try([...prefix, "bash", "-c", ask("127.0.0.1", 8500)]).stdout
    }
    const inside = ["ip", "netns", "exec", "ovl-neighbour"]
    expect(asks(inside, "eth1", "172.18.0.1")).toBe("")
    // Without any other protection the first rule blocks it, and so does its copy in the table `inet ovl-keep`.
    one.machine.run("iptables -A OVL-USER -i ovl_gwbridge -j ACCEPT")
    const connects = () =>
      one.machine.try([...inside, "timeout", "2", "bash", "-c", "exec 3<>/dev/tcp/127.0.0.1/8500"]).status === 0
    // A running daemon would restore its rule before the connection. The kernel accepts connections for a stopped one.
    one.daemon!.signal("SIGSTOP")
    const withRule = connects()
    one.machine.run("iptables -t raw -I OVL-PREROUTING -j RETURN")
    const withoutRule = connects()
    one.machine.run("iptables -t raw -D OVL-PREROUTING -j RETURN")
    one.daemon!.signal("SIGCONT")
    expect({ withRule, withoutRule }).toEqual({ withRule: false, withoutRule: false })
    one.machine.run("iptables -F OVL-USER")
    const out = cluster.outside
    out.run("sysctl -qw net.ipv4.conf.eth0.route_localnet=1")
    out.run("ip addr del 127.0.0.1/8 dev lo")
    out.run(`ip route add 127.0.0.1 via ${one.address}`)
    expect(fromMachine(out, "127.0.0.1", 8500)).toBe("")
    expect(fromMachine(out, "127.0.0.1", 8081)).toBe("")
    out.run("ip route del 127.0.0.1")
    out.run("ip addr add 127.0.0.1/8 dev lo")
  })

  test("OVL-USER decides first", () => {
    one.machine.run(`iptables -A OVL-USER -s ${OUTSIDE_UNDERLAY} -p tcp --dport 80 -j DROP`)
    expect(fromMachine(cluster.outside, one.address, 8080)).toBe("")
    expect(fromMachine(one.machine, "127.0.0.1", 8080)).toBe("web to 172.18.0.1")
    one.machine.run("iptables -F OVL-USER")
    expect(fromMachine(cluster.outside, one.address, 8080)).not.toBe("")
  })

  test("work with a policy of DROP, with Docker on the same host, and after a flush of all rules", async () => {
    const reaches = () => fromMachine(cluster.outside, one.address, 8080) !== ""
    one.machine.sh("iptables -P FORWARD DROP; iptables -N DOCKER-USER; iptables -I FORWARD -j DOCKER-USER")
    expect(reaches()).toBe(true)
    // As after a restart of Docker, its chain comes first.
    one.machine.run("iptables -A DOCKER-USER -j RETURN")
    await until(() => one.machine.run("iptables -S DOCKER-USER").includes("OVL-FORWARD"), "the jump from DOCKER-USER")
    await until(() => one.machine.run("iptables -S FORWARD").includes("OVL-PUBLISHED"), "the jump from FORWARD")
    expect(reaches()).toBe(true)
    one.machine.run(`iptables -I DOCKER-USER 2 -s ${OUTSIDE_UNDERLAY} -j DROP`)
    expect(reaches()).toBe(false)
    one.machine.run("iptables -F")
    await until(reaches, "it is reached again after iptables -F")
    one.machine.run(FLUSH_RULESET)
    await until(reaches, "it is reached again after nft flush ruleset")
    expect(fromMachine(one.machine, "127.0.0.1", 8080)).toBe("web to 172.18.0.1")
    one.machine.sh("iptables -P FORWARD ACCEPT")
  })

  test("add no rule each, and a long range that is not shifted is one rule", () => {
    const rules = () => one.machine.sh("iptables -t nat -S").split("\n")
    const before = rules()
    const many = Array.from({ length: 40 }, (_, n) => `${10_000 + 7 * n}:80`)
    serve(one, "many", `-p ${many},${one.address}:11000-11099:1-100`)
    serve(one, "long", "-p 20000-29999:1-10000")
    expect(rules()).toEqual(before)
    serve(one, "unshifted", "-p 30000-31999:30000-31999")
    expect(rules().filter((rule) => rule.includes("-j DNAT"))).toHaveLength(1)
    for (const name of ["many", "long"]) listen(one, name, 80)
    const reaches = (port: number) => fromMachine(cluster.outside, one.address, port) !== ""
    expect([10_000, 10_273, 11_079, 20_079, 10_001].map(reaches)).toEqual([true, true, true, true, false])
    one.ovl("rm --force many long unshifted")
    expect(rules()).toEqual(before)
    expect([10_000, 8080].map(reaches)).toEqual([false, true])
  })

  testUnless(notInstalled("nft"))("an element that another program deletes or adds is repaired", async () => {
    const map = () => one.machine.run("nft list map inet ovl ports4")
    const { repairs } = one.status().kernel
    one.machine.run("nft -f -", {
      input:
        "delete element inet ovl ports4 { tcp . 8080 }\nadd element inet ovl ports4 { tcp . 1 : 172.18.0.2 . 80 }\n",
    })
    await until(() => one.status().kernel.repairs > repairs && !map().includes("tcp . 1 "), "the map is repaired")
    expect(fromMachine(cluster.outside, one.address, 8080)).toBe(`web to ${OUTSIDE_UNDERLAY}`)
  })

  test("a rule that is inserted in the table nat comes first, and one that is appended does not", async () => {
    const exemption = `PREROUTING -s ${OUTSIDE_UNDERLAY} -p tcp --dport 8080 -j RETURN`
    const fromOutside = (port: number) => fromMachine(cluster.outside, one.address, port) !== ""
    one.machine.run(`iptables -t nat -I ${exemption}`)
    await until(() => !fromOutside(8080), "the source is exempt")
    expect([fromOutside(9004), fromMachine(two.machine, one.address, 8080)]).toEqual([true, `web to ${two.address}`])
    one.machine.sh(`iptables -t nat -D ${exemption}; iptables -t nat -A ${exemption}`)
    await until(() => !one.machine.run("iptables -t nat -S").includes("-j DNAT"), "the ports are in the maps again")
    expect(fromOutside(8080)).toBe(true)
    one.machine.run(`iptables -t nat -D ${exemption}`)
  })

  test("a continuous UDP stream follows the port when it is published, removed and moved", async () => {
    const asker = cluster.outside.start([process.execPath, "-e", ASKER, one.address, "5301"])
    const answers = () => asker.stdout.split("\n").slice(-2)[0] ?? ""
    await until(
      () => /dport=5301 .*UNREPLIED/.test(one.machine.run("cat /proc/net/nf_conntrack")),
      "conntrack has an entry without an answer",
    )
    for (const name of ["first", "second"]) {
      serve(one, name, "-p 5301:53/udp")
      one.machine.start(["ip", "netns", "exec", `ovl-${name}`, process.execPath, "-e", SERVER, "53", name])
      const payload = `${name} to ${OUTSIDE_UNDERLAY}`
      await until(
        () => answers() === payload,
        () => `${name} is asked: ${answers()} ${asker.stderr}`,
      )
      one.machine.run(FLUSH_RULESET)
      await asker.readPendingOutput()
      const before = asker.stdout.length
      await until(
        () => asker.stdout.slice(before).includes(payload),
        () => `${name} is asked again after nft flush ruleset`,
      )
      // No conntrack entry remains, as the address may be assigned to another workload.
      one.ovl(`rm --force ${name}`)
      expect(one.machine.run("cat /proc/net/nf_conntrack")).not.toMatch(/dport=5301 .*src=172\.18\./)
    }
    asker.signal("SIGKILL")
  })

  test("survive a restart of the daemon, and are removed with the workload", async () => {
    await one.stop()
    expect(fromMachine(cluster.outside, one.address, 8080)).toBe(`web to ${OUTSIDE_UNDERLAY}`)
    await one.resume()
    expect(fromMachine(cluster.outside, one.address, 8080)).toBe(`web to ${OUTSIDE_UNDERLAY}`)
    one.ovl("rm --force web")
    expect(fromMachine(cluster.outside, one.address, 8080)).toBe("")
    expect(one.machine.run("iptables-save")).not.toMatch(/OVL-PORTS|OVL-OUTPUT|DNAT/)
    await until(
      () => one.machine.run("sysctl -n net.ipv4.conf.ovl_gwbridge.route_localnet").trim() === "0",
      "127.0.0.1 is no longer let through",
      15_000,
    )
    one.ovl("run -d --network red --name web -p 8080:80")
    one.ovl("rm --force web neighbour")
    expect(one.machine.run("iptables-save")).not.toContain("OVL-PREROUTING")
  })
})

/** Bash command that prints the answer of a TCP server. */
function ask(address: string, port: number): string {
  return `timeout 1 bash -c 'exec 3<>/dev/tcp/${address}/${port}; printf "x\\r\\n\\r\\n" >&3; cat <&3' 2>/dev/null`
}

function askUdp(address: string, port: number): string {
  return `exec 3<>/dev/udp/${address}/${port}; printf x >&3; timeout 2 dd bs=100 count=1 status=none <&3 || true`
}
