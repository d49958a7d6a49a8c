/** WireGuard clients with routes, equal subnets, narrow paths, firewalls, faults and a terminal. */
import { afterEach, beforeEach, expect, setDefaultTimeout, test } from "bun:test"
import { rmSync, statSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import type { DoctorView } from "../../../src/model/diagnostics/doctor.ts"
import { OUTSIDE, TestCluster, type TestNode } from "../../support/cluster.ts"
import { describeFirewalls } from "../../support/firewalls.ts"
import { describeUnless, NOT_ROOT, notInstalled, testUnless } from "../../support/needs.ts"
import { ask, Flow, runMember, serveIn } from "../../support/service-ports.ts"
import { until } from "../../support/wait.ts"
import { NO_WG_QUICK, settingOf, WireguardDevice, withKeyOf } from "../../support/wireguard-device.ts"

setDefaultTimeout(180_000)

const SUBNETS = "--subnet 10.65.10.0/24 --subnet fd00:65:10::/64"
const WEB = "10.65.10.10"
const WEB6 = "fd00:65:10::10"
const LAPTOP = "10.65.10.21"
const LAPTOP6 = "fd00:65:10::21"
const MASQUERADE = "table ip out { chain nat { type nat hook postrouting priority 100; oifname eth1 masquerade; }; }"
const BRIEFLY = { waitSeconds: 1 }
const ANSWER = `web ${LAPTOP} 1`

describeUnless(NOT_ROOT, NO_WG_QUICK)("WireGuard clients", () => {
  let cluster: TestCluster
  let one: TestNode
  let two: TestNode
  let laptop: WireguardDevice

  beforeEach(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"] })
    ;[one, two] = cluster.nodes as [TestNode, TestNode]
    laptop = await WireguardDevice.start(cluster, "laptop")
  })
  afterEach(() => cluster.close())

  const printAgain = (more = "") => two.ovl(`attach --network red --wireguard laptop ${more}`.trim())
  const problems = () => two.status().problems.map(({ code }) => code)
  const clientNamespace = () => two.endpoint("laptop").netns!.split("/").at(-1)!
  const refusal = (line: string, node = two) => {
    const { status, stderr } = node.try(`${line} --json`)
    return `${status} ${status === 0 ? "" : (JSON.parse(stderr) as { error: { code: string } }).error.code}`
  }

  /** The client is on the node that is no server. Returns its file. */
  async function connect(options = ""): Promise<string> {
    one.ovl(`network create red ${SUBNETS} ${options}`.trim())
    await runMember(one, "web", `--network red --ip ${WEB} --ip6 ${WEB6}`)
    const file = printAgain(`--ip ${LAPTOP} --ip6 ${LAPTOP6}`)
    laptop.up(file)
    return file
  }

  async function startRouter(): Promise<void> {
    await serveIn({ machine: cluster.outside } as TestNode, "/proc/1/ns/net", "outside")
    one.ovl("run -d --network red --name gw --ip 10.65.10.254 --sysctl net.ipv4.ip_forward=1")
    one.machine.run(["ip", "netns", "exec", "ovl-gw", "nft", MASQUERADE])
  }

  test("a route is for the clients that it selects, is in the next file, and is refused while it is down", async () => {
    const first = await connect()
    await startRouter()
    const phone = await WireguardDevice.start(cluster, "phone")
    const ofPhone = two.ovl("attach --network red --wireguard phone")
    one.ovl(`route add red --to ${OUTSIDE} --via gw --from laptop`)
    const { stdout, stderr } = two.try("attach --network red --wireguard laptop --quiet")
    expect(stdout).not.toMatch(/^PrivateKey/m)
    expect(stderr).toContain("laptop exists, and ovl does not have its private key")
    expect(settingOf(stdout, "AllowedIPs")).toBe(`10.65.10.0/24, fd00:65:10::/64, ${OUTSIDE}/32`)
    laptop.up(withKeyOf(first, stdout))
    phone.up(ofPhone.replace("AllowedIPs = ", `AllowedIPs = ${OUTSIDE}/32, `))
    expect([laptop.ask(OUTSIDE), phone.ask(OUTSIDE)]).toEqual([`outside ${one.address} 1`, "EHOSTUNREACH"])
    two.ovl(`ping laptop ${OUTSIDE} -c 1`)
    expect(two.ovl(`trace laptop ${OUTSIDE}`)).toContain("gw forwards")
    expect(two.try(`ping phone ${OUTSIDE} -c 1`).status).toBe(1)
    one.ovl("rm --force gw")
    await until(() => laptop.ask(OUTSIDE, BRIEFLY) === "EHOSTUNREACH", "the packets are refused")
  })

  test("a client is no router, and a route by it says so", () => {
    one.ovl("network create red")
    two.ovl("attach --network red --wireguard laptop")
    const { stderr } = one.try(`route add red --to ${OUTSIDE} --via laptop`)
    expect(stderr).toContain(
      "is down: laptop is an attached host, a WireGuard client or the router of a route by a node, which --via cannot name",
    )
    expect(stderr).toContain("hint: name a workload in --via")
  })

  test("a default route takes everything, and a route to the node's own LAN is left out of the file", async () => {
    const first = await connect()
    await startRouter()
    const id = one.ovl("route add red --to 192.168.1.0/24 --via gw")
    const { stdout, stderr } = two.try("attach --network red --wireguard laptop")
    expect(settingOf(stdout, "AllowedIPs")).toBe("10.65.10.0/24, fd00:65:10::/64")
    expect(stderr).toContain(`the route to 192.168.1.0/24 is not in the file: it contains ${two.address}`)
    one.ovl(`route rm ${id}`)
    one.ovl("route add red --to default --via gw")
    laptop.up(withKeyOf(first, printAgain()))
    expect([laptop.ask(OUTSIDE), laptop.ask(WEB)]).toEqual([`outside ${one.address} 1`, ANSWER])
    one.ovl("rm --force gw")
    await until(() => laptop.ask(OUTSIDE, BRIEFLY) === "EHOSTUNREACH", "the packets are refused")
    expect(laptop.ask("2001:db8::1")).toBe("ENETUNREACH")
  })

  test("the router of a network and its further subnets are those of a client too", async () => {
    one.ovl("network create red --subnet 10.65.10.0/24 --subnet 10.65.11.0/24 --router 10.65.10.254")
    await startRouter()
    await runMember(one, "web", "--network red --ip 10.65.11.10")
    two.ovl("attach --network red --wireguard phone")
    laptop.up(printAgain(`--ip ${LAPTOP}`))
    expect([laptop.ask(OUTSIDE), laptop.ask("10.65.11.10")]).toEqual([`outside ${one.address} 1`, ANSWER])
    expect(problems()).toEqual(["single_server"])
  })

  test("two tenants with one subnet, address and name have a port each, and their tokens open none", async () => {
    await connect()
    one.ovl("tenant create blue")
    one.ovl(`network create red ${SUBNETS} --tenant blue`)
    one.ovl(`run -d --network red --name web --ip ${WEB} --tenant blue`)
    await serveIn(one, one.json<{ netns: string }>("endpoint inspect web --tenant blue").netns, "blue")
    const token = one.ovl("token create --access write --tenant blue")
    const asTenant = `--api-url http://127.0.0.1:8500 --api-token ${token}`
    expect(refusal(`attach --network red --wireguard laptop ${asTenant}`, one)).toMatch(/^5 /)
    expect(one.machine.run("ss -Hlun")).not.toContain("51820")
    const file = printAgain(`--ip ${LAPTOP} --tenant blue`)
    expect(settingOf(file, "Endpoint")).toBe(`${two.address}:51821`)
    const other = await WireguardDevice.start(cluster, "other")
    other.up(file)
    expect([laptop.ask(WEB), other.ask(WEB)]).toEqual([ANSWER, `blue ${LAPTOP} 1`])
    expect(one.ovl(`endpoint ls ${asTenant}`).match(/^laptop .* (just now|ago)$/gm)).toHaveLength(1)
    one.ovl(`tenant rm blue --force`)
    await until(() => !two.machine.run("ss -Hlun").includes("51821"), "the port is closed")
    expect(laptop.ask(WEB)).toBe(ANSWER)
  })

  test("a limited node has clients, and tells their handshakes beside those of other tenants", async () => {
    await connect()
    one.ovl("tenant create blue")
    one.ovl("network create own --tenant blue")
    const limited = await cluster.addNode("limited")
    const token = one.ovl("token create --limited --tenant blue")
    await limited.launch(["join", one.address, "--token", token, "--name", "limited", "--advertise", limited.address])
    const phone = await WireguardDevice.start(cluster, "phone")
    phone.up(one.ovl("attach --network own --wireguard phone --tenant blue"))
    laptop.up(limited.ovl("attach --network own --wireguard tablet --tenant blue"))
    expect(laptop.ask("phone")).toStartWith("phone ")
    expect(one.ovl("endpoint ls --all-tenants")).toMatch(/^blue +tablet .* (just now|ago)$/m)
  })

  test("on a closed secure network the file has its MTU, and a client with a larger one gets ICMP errors", async () => {
    const file = await connect("--secure --closed")
    const { mtu } = one.network("red")
    expect(mtu).toBeLessThan(1420)
    expect(settingOf(file, "MTU")).toBe(`${mtu}`)
    expect(laptop.ask(WEB, BRIEFLY)).not.toBe(ANSWER)
    one.ovl("rule add red --from laptop --to web")
    expect([laptop.ask("web"), laptop.ask(WEB6)].map((answer) => answer.split(" ")[0])).toEqual(["web", "web"])
    laptop.machine.run("ip link set wg0 mtu 1420")
    expect(laptop.machine.try(`ping -c1 -W2 -Mdo -s1392 ${WEB}`).stdout).toContain(`(mtu = ${mtu})`)
    expect(laptop.machine.try(`ping -c1 -W2 -Mdo -s1372 ${WEB6}`).stdout).toContain(`mtu=${mtu}`)
  })

  test("a member with a larger MTU than the tunnel gets ICMP errors, and large transfers pass", async () => {
    await connect()
    expect(laptop.ask(WEB, { message: "get 1000000" })).toStartWith("web ")
    expect(one.try(`exec web ping -c1 -W2 -Mdo -s1422 ${LAPTOP}`).stdout).toContain("(mtu = 1420)")
    expect(one.try(`exec web ping -c1 -W2 -Mdo -s1402 ${LAPTOP6}`).stdout).toContain("mtu=1420")
  })

  test("an internal network has clients, whose file names no DNS server", async () => {
    expect(await connect("--internal")).not.toContain("DNS")
    expect(laptop.ask(WEB)).toBe(ANSWER)
  })

  test("a client is a member of a service, and is checked", async () => {
    await connect()
    expect(laptop.ask(WEB)).toBe(ANSWER)
    const { vip } = one.json<{ vip: string }>("service create preview --network red --select laptop --port 80")
    const fromWeb = () => ask({ machine: one.machine, netns: "/run/netns/ovl-web" }, vip, 80, BRIEFLY)
    await until(() => fromWeb() === `laptop ${WEB} 1`, "the client answers for the service")
  })

  test("traffic goes on without the daemon, and the file outlasts a restart and a reboot without a server", async () => {
    const file = await connect()
    using flow = new Flow({ machine: laptop.machine }, WEB, 80)
    expect(await flow.ask()).toBe(ANSWER)
    await two.stop("SIGKILL")
    expect([await flow.ask(), laptop.ask(WEB)]).toEqual([ANSWER, ANSWER])
    await two.resume()
    expect(withKeyOf(file, printAgain())).toBe(file)
    expect(await flow.ask()).toBe(ANSWER)
    expect(two.endpoint("laptop").wireguard?.lastHandshake).toBeString()
    await two.stop()
    expect(one.ovl("endpoint ls")).toMatch(/^laptop .* unknown$/m)
    await one.stop()
    await cluster.powerOff(two)
    await cluster.powerOn(two)
    two.daemon = two.machine.start([...two.program, "join", "--advertise", two.address])
    await until(() => two.machine.run("ss -Hlun").includes(":51820"), "the port is open")
    laptop.up(file)
    expect([laptop.ask(WEB), laptop.ask(WEB6)]).toEqual([ANSWER, `web ${LAPTOP6} 1`])
  })

  test("a deleted device, rule, table, peer or client namespace is repaired", async () => {
    const file = await connect()
    const ns = clientNamespace()
    const key = two.endpoint("laptop").owner!.id
    const device = two.machine.run(`ip netns exec ${ns} wg show interfaces`).trim()
    for (const damage of [
      `ip -n ${ns} link del ${device}`,
      `ip -n ${ns} rule del priority 5; ip netns exec ${ns} nft flush ruleset; ip netns exec ${ns} wg set ${device} peer ${key} remove`,
      `ip netns del ${ns}`,
    ]) {
      const before = two.machine.run(`ip netns exec ${ns} wg show ${device} public-key`)
      two.machine.sh(damage)
      const hasPeer = () => two.machine.try(`ip netns exec ${ns} wg show ${device} dump`).stdout.includes(key)
      await until(hasPeer, "the peer is back")
      laptop.up(file)
      expect(laptop.ask(WEB)).toBe(ANSWER)
      expect(two.machine.run(`ip netns exec ${ns} wg show ${device} public-key`)).toBe(before)
    }
  })

  test("status names a port that another program has taken, and a lost key comes from the server", async () => {
    const first = await connect()
    const keyFile = join(two.dataDir, "wireguard-clients.json")
    expect(statSync(keyFile).mode & 0o777).toBe(0o600)
    await cluster.powerOff(two)
    rmSync(keyFile)
    await cluster.powerOn(two)
    const program = "import socket; s = socket.socket(type=2); s.bind(('', 51820)); print('bound'); input()"
    const holder = two.machine.start(["python3", "-uc", program])
    await holder.waitForOutput("bound")
    await two.resume()
    await until(() => problems().includes("wireguard_failed"), "the failure is shown")
    expect(two.try("status --json").stdout).toContain("UDP port 0.0.0.0:51820: taken by a program of this host")
    holder.write("\n")
    await until(() => !problems().includes("wireguard_failed"), "the port is opened")
    laptop.up(first)
    expect(laptop.ask(WEB)).toBe(ANSWER)
    expect(problems()).not.toContain("wireguard_key_lost")
  })

  test("a server that is restored without its data directory takes the key from the running device", async () => {
    one.ovl(`network create red ${SUBNETS}`)
    await runMember(two, "web", `--network red --ip ${WEB}`)
    const file = one.ovl(`attach --network red --wireguard laptop --ip ${LAPTOP}`)
    const backup = join(cluster.scratch, "backup")
    const key = join(cluster.scratch, "key")
    writeFileSync(key, "a long passphrase of a test")
    one.ovl(`backup save ${backup} --passphrase-file ${key}`)
    await one.stop("SIGKILL")
    rmSync(one.dataDir, { recursive: true })
    await one.serve({ extra: ["--restore", backup, "--passphrase-file", key] })
    expect(withKeyOf(file, one.ovl("attach --network red --wireguard laptop"))).toBe(file)
    laptop.up(file)
    expect(laptop.ask(WEB)).toBe(ANSWER)
  })

  test("networks with only IPv6, or without a gateway, have clients that get ICMP errors", async () => {
    one.ovl("network create six --subnet fd00:65:10::/64 --mtu 1300")
    one.ovl("network create bare --subnet 10.65.10.0/24 --gateway none --mtu 1300")
    for (const [network, ip] of [
      ["six", WEB6],
      ["bare", WEB],
    ] as const) {
      await runMember(one, `on-${network}`, `--network ${network} --ip ${ip}`)
      laptop.up(two.ovl(`attach --network ${network} --wireguard in-${network}`))
      expect(laptop.ask(ip)).toStartWith(`on-${network} `)
      laptop.machine.run("ip link set wg0 mtu 1420")
      expect(laptop.machine.try(`ping -c1 -W2 -Mdo -s1350 ${ip}`).stdout).toMatch(/mtu ?= ?1300/)
    }
  })

  test("a current wireguard-go, which merges packets, serves clients too", async () => {
    const current = join(import.meta.dir, "../../../.cache/current/usr/bin/wireguard-go")
    two.machine.run(`mount --bind ${current} ${Bun.which("wireguard-go")}`)
    await connect()
    expect(laptop.ask(WEB, { message: "get 1000000" })).toStartWith("web ")
    expect(laptop.ask(WEB6, { message: "x".repeat(1_000_000) })).toBe(`web ${LAPTOP6} 1000000`)
  })

  test("a device that does not answer delays no other detach, and a client's own still ends its access", async () => {
    await connect()
    two.ovl("attach --network red --wireguard phone")
    expect(laptop.ask(WEB)).toBe(ANSWER)
    two.machine.run("ip netns add mine")
    two.ovl("attach --network red --netns mine --name mine")
    const [, pid] = /"wireguard-go",pid=(\d+)/.exec(two.machine.run("ss -Hlunp sport = :51820"))!
    two.machine.run(`kill -STOP ${pid}`)
    const detaching = two.machine.start([...two.program, "detach", "laptop"])
    await until(() => !two.machine.sh("ip -all netns exec ip address").includes(LAPTOP), "the interface is gone")
    two.ovl("detach mine")
    expect(problems()).not.toContain("wireguard_failed")
    await detaching.ended
    expect(problems()).toContain("wireguard_failed")
    two.machine.run(`kill -CONT ${pid}`)
    expect(laptop.ask(WEB, BRIEFLY)).not.toBe(ANSWER)
  })

  test("a network has 100 clients on a node", async () => {
    await connect()
    for (let count = 1; count < 99; count++) two.ovl(`attach --network red --wireguard c${count}`)
    const phone = await WireguardDevice.start(cluster, "phone")
    phone.up(two.ovl("attach --network red --wireguard phone"))
    expect(phone.ask(LAPTOP)).toStartWith("laptop ")
    expect(refusal("attach --network red --wireguard further")).toBe("4 wireguard_full")
  })

  test("a client does not fail over: another node takes its name and address with a new file", async () => {
    const first = await connect()
    await cluster.powerOff(two)
    await until(() => one.endpoint("laptop").nodeFailed === true, "the node has failed")
    const file = one.ovl(`attach --network red --wireguard laptop --ip ${LAPTOP}`)
    expect(settingOf(file, "PublicKey")).not.toBe(settingOf(first, "PublicKey"))
    laptop.up(file)
    expect(laptop.ask(WEB)).toBe(ANSWER)
    await cluster.powerOn(two)
    await two.resume()
    await until(
      () => !/wireguard|51820/.test(two.machine.sh("ip netns; ss -Hlun")),
      "the former client namespace is gone",
    )
  })

  test("the port is the first free one or that of --public-address, and nothing else takes it", async () => {
    for (const name of ["red", "green"]) one.ovl(`network create ${name}`)
    two.ovl("run -d --network red --name dns -p 51820:53/udp")
    one.ovl("service create game --network red --select dns --port 53/udp --check none -p 51821:53/udp")
    expect(refusal("attach --network red --wireguard laptop --public-address vpn.example.org:51820")).toBe(
      "4 port_taken",
    )
    expect(refusal("attach --network red --wireguard laptop --public-address vpn.example.org:51821")).toBe(
      "4 port_taken",
    )
    expect(two.machine.sh(`ip netns; ls ${two.dataDir}`)).not.toContain("wireguard-")
    expect(settingOf(printAgain("--public-address vpn.example.org"), "Endpoint")).toBe("vpn.example.org:51822")
    expect(settingOf(two.ovl("attach --network red --wireguard phone"), "Endpoint")).toBe("vpn.example.org:51822")
    const forwarded = two.try("attach --network red --wireguard phone --public-address [2001:db8::1]:443")
    expect(settingOf(forwarded.stdout, "Endpoint")).toBe("[2001:db8::1]:443")
    expect(forwarded.stderr).toContain(
      "UDP port 51822 of this node, to which port 443 of 2001:db8::1 must be forwarded",
    )
    two.ovl("attach --network green --wireguard tablet --public-address vpn.example.org:4500")
    expect(two.machine.run("ss -Hlun")).toContain(":4500 ")
    expect(refusal("run -d --network red -p 4500:53/udp")).toBe("4 port_taken")
    expect(refusal("service update game -p 4500:53/udp", one)).toBe("4 port_taken")
    two.ovl("detach tablet")
    one.ovl("service update game -p 4500:53/udp")
  })

  test("what cannot work is refused, and down removes the rest", async () => {
    const file = await connect()
    one.ovl("network create green")
    one.ovl("network create wire --subnet none")
    const attach = "attach --network red --wireguard"
    const refusals = {
      [`${attach} phone --public-key ${two.endpoint("laptop").owner!.id}`]: "4 wireguard_key_taken",
      [`${attach} phone --public-key ${settingOf(file, "PublicKey")}`]: "4 wireguard_key_taken",
      [`${attach} phone --public-key secret`]: "2 option_value_invalid",
      [`${attach} phone --public-address a_b`]: "2 option_value_invalid",
      [`${attach} phone -p 80:80`]: "2 options_conflict",
      [`${attach} phone --egress`]: "2 options_conflict",
      [`${attach} phone --tap vm1`]: "2 netns_and_pid",
      [`${attach} laptop --ip 10.65.10.99`]: "4 wireguard_differs",
      [`${attach} laptop --public-key ${settingOf(file, "PublicKey")}`]: "4 wireguard_differs",
      [`${attach} laptop --new-key --public-key ${settingOf(file, "PublicKey")}`]: "4 wireguard_key_taken",
      [`${attach} phone --ttl 0s`]: "2 option_value_invalid",
      [`${attach} phone --mtu 1279`]: "2 options_conflict",
      "attach --network red --host --ttl 1h": "2 options_conflict",
      [`${attach} web`]: "4 name_taken",
      "attach --network wire --wireguard phone": "2 options_conflict",
      "attach --network red --host --public-address example.org": "2 options_conflict",
      "network connect green laptop": "4 guest_has_one_network",
    }
    expect(Object.fromEntries(Object.keys(refusals).map((line) => [line, refusal(line)]))).toEqual(refusals)
    expect(laptop.ask(WEB)).toBe(ANSWER)
    two.ovl("down --all")
    const left = () =>
      two.machine.sh(
        `ip netns; ss -Hlun; find ${two.dataDir} /run/wireguard -mindepth 1 -printf "%f\\n"; iptables -S | grep OVL || true`,
      )
    await until(() => !/ovl|wireguard|51820/i.test(left()), "nothing is left")
  })

  testUnless(notInstalled("zbarimg", "script"))("a terminal shows a QR code, from which zbar reads the file", () => {
    one.ovl(`network create red ${SUBNETS}`)
    const command = `stty cols 80; ${two.program.join(" ")} attach --network red --wireguard phone`
    const shown = two.machine.run(["script", "-qec", command, "/dev/null"]).replaceAll("\r", "")
    const file = shown.slice(shown.indexOf("[Interface]"), shown.indexOf("= 25\n") + 5)
    const picture = join(cluster.scratch, "code.pbm")
    writeFileSync(picture, bitmapOf(shown.match(/[█▀▄][█▀▄ ]+[█▀▄]/g)!))
    expect(two.machine.run(["zbarimg", "--quiet", "--raw", "--nodbus", picture])).toBe(`${file}\n`)
    expect(file).toMatch(/^PrivateKey = /m)
    expect(two.machine.run(["script", "-qec", command, "/dev/null"])).not.toContain("█")
  })

  describeFirewalls("on a host that drops what it does not know", (firewall) => {
    test("the port passes the policy of iptables, and doctor names a native chain that closes it", async () => {
      firewall.prepare(two.machine)
      const native = `nft 'table inet mine { chain input { type filter hook input priority 0; policy drop;
        ct state established accept; iif lo accept; udp dport 4789 accept; }; }'`
      const policy =
        "iptables -P INPUT DROP; for match in '-i lo' '-s 192.168.1.51'; do iptables -A INPUT $match -j ACCEPT; done"
      two.machine.sh(firewall.either(policy, "true"))
      const file = await connect()
      expect(laptop.ask(WEB)).toBe(ANSWER)
      two.machine.sh(firewall.either("iptables -P INPUT ACCEPT", "true"))
      two.machine.sh(native)
      const { checks } = JSON.parse(two.try("doctor --json").stdout) as DoctorView
      const { detail, hint } = checks.find(({ name }) => name === "published ports")!
      expect(detail).toContain("UDP port 0.0.0.0:51820 of the WireGuard clients of red is closed to other hosts")
      two.machine.sh(hint!)
      laptop.up(file)
      expect(laptop.ask(WEB)).toBe(ANSWER)
    })
  })
})

/** The lines of a terminal as a picture in plain PBM, where 1 is black. A block is white. */
function bitmapOf(lines: readonly string[], scale = 4): string {
  const row = (line: string, white: string) =>
    [...line].map((each) => (white.includes(each) ? "0" : "1").repeat(scale)).join("")
  const rows = lines.flatMap((line) => [row(line, "█▀"), row(line, "█▄")]).flatMap((each) => Array(scale).fill(each))
  return `P1\n${rows[0].length} ${rows.length}\n${rows.join("\n")}\n`
}
