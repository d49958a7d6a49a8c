/** `ovl attach --wireguard`: a machine with the stock `wg-quick` is a member like any other. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { OUTSIDE, TestCluster, type TestNode } from "../support/cluster.ts"
import { describeUnless, NOT_ROOT } from "../support/needs.ts"
import { ask, runMember } from "../support/service-ports.ts"
import { NO_WG_QUICK, settingOf, WireguardDevice } from "../support/wireguard-device.ts"

const WEB = "10.65.10.10"
const WEB6 = "fd00:65:10::10"
const LAPTOP = "10.65.10.21"
const LAPTOP6 = "fd00:65:10::21"
const PHONE = "10.65.10.22"
const PHONE6 = "fd00:65:10::22"
const BRIEFLY = { waitSeconds: 1 }

describeUnless(NOT_ROOT, NO_WG_QUICK)("WireGuard clients", () => {
  let cluster: TestCluster
  let one: TestNode
  let two: TestNode
  let laptop: WireguardDevice
  let phone: WireguardDevice
  let file: string
  const fromWeb = (to: string, request = {}) =>
    ask({ machine: two.machine, netns: "/run/netns/ovl-web" }, to, 80, request)

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"] })
    ;[one, two] = cluster.nodes as [TestNode, TestNode]
    laptop = await WireguardDevice.start(cluster, "laptop")
    phone = await WireguardDevice.start(cluster, "phone")
    one.ovl("network create red --subnet 10.65.10.0/24 --subnet fd00:65:10::/64")
    await runMember(two, "web", `--network red --ip ${WEB} --ip6 ${WEB6}`)
    file = one.ovl(`attach --network red --wireguard laptop --ip ${LAPTOP} --ip6 ${LAPTOP6} --label role=admin`)
  })
  afterAll(() => cluster.close())

  test("the file is all that is printed, and nothing keeps its private key", () => {
    expect(file.replace(/Key = .{43}=$/gm, "Key = KEY")).toBe(`[Interface]
PrivateKey = KEY
Address = ${LAPTOP}/32, ${LAPTOP6}/128
DNS = 10.65.10.1, fd00:65:10::1, red
MTU = 1420

[Peer]
PublicKey = KEY
Endpoint = ${one.address}:51820
AllowedIPs = 10.65.10.0/24, fd00:65:10::/64
PersistentKeepalive = 25`)
    const key = settingOf(file, "PrivateKey")!
    expect(one.endpoint("laptop").owner?.id).toBe(laptop.machine.run("wg pubkey", { input: key }).trim())
    expect(one.machine.try(["grep", "-rF", "-D", "skip", "-e", key, one.dataDir, "/run/ovl"]).status).toBe(1)
    expect(one.daemon!.stderr + one.daemon!.stdout).not.toContain(key)
  })

  test("a client has its own address in both directions and families, and every node shows its handshake", () => {
    expect(two.ovl("endpoint ls")).toMatch(/HANDSHAKE\nlaptop .* up +wireguard \S+ +none\n/)
    laptop.up(file)
    expect([laptop.ask(WEB), laptop.ask(WEB6)]).toEqual([`web ${LAPTOP} 1`, `web ${LAPTOP6} 1`])
    expect([fromWeb(LAPTOP), fromWeb(LAPTOP6)]).toEqual([`laptop ${WEB} 1`, `laptop ${WEB6} 1`])
    expect(two.ovl("endpoint ls")).toMatch(/\nlaptop .* (just now|\d+ seconds ago)\n/)
  })

  test("it has a name, resolves those of others, and reaches services", () => {
    one.ovl("service create site --network red --select web --check none --port 80")
    expect(laptop.ask("site")).toBe(`web ${LAPTOP} 1`)
    expect(two.exec("web", "getent ahostsv4 laptop")).toStartWith(LAPTOP)
  })

  test("a client with its own key shares the port, and rules hold between two clients", () => {
    const key = phone.machine.run("wg genkey").trim()
    const publicKey = phone.machine.run("wg pubkey", { input: key }).trim()
    const own = one.ovl(
      `attach --network red --wireguard phone --ip ${PHONE} --ip6 ${PHONE6} --public-key ${publicKey}`,
    )
    expect(own).not.toMatch(/^PrivateKey/m)
    phone.up(own.replace("[Interface]", `[Interface]\nPrivateKey = ${key}`))
    expect([phone.ask(LAPTOP), phone.ask(LAPTOP6)]).toEqual([`laptop ${PHONE} 1`, `laptop ${PHONE6} 1`])
    one.ovl("network update red --closed")
    one.ovl("rule add red --from label:role=admin --to phone --port 80")
    expect([laptop.ask(PHONE), laptop.ask(PHONE6)]).toEqual([`phone ${LAPTOP} 1`, `phone ${LAPTOP6} 1`])
    for (const to of [LAPTOP, LAPTOP6, WEB]) expect(phone.ask(to, BRIEFLY)).not.toContain(" ")
    expect(one.ovl("flows red")).toMatch(/laptop +phone/)
    one.ovl("network update red --open")
  })

  test("ping and trace begin at the client namespace for each client, and end at a client that answers", () => {
    for (const pair of ["laptop web", "phone web", "web phone", "phone laptop", `phone ${WEB6}`]) {
      one.ovl(`ping ${pair} -c 1`)
      one.ovl(`trace ${pair}`)
    }
    one.ovl("trace phone web --port 80")
    one.ovl("trace web phone --port 80")
    phone.down()
    one.ovl("ping phone web -c 1")
    expect(one.try("ping web phone -c 1").status).toBe(1)
    expect(one.try("trace web phone").stderr).toContain("the WireGuard client phone does not answer")
  })

  test("adding and removing a route names the clients whose files that outdates", () => {
    const added = two.try("route add red --to 192.168.7.0/24 --via web --from label:role=admin")
    const removed = two.try(`route rm ${added.stdout.trim()}`)
    expect(added.stderr).toContain("file of WireGuard client laptop is outdated: AllowedIPs lacks 192.168.7.0/24")
    expect(removed.stderr).toContain("client laptop is outdated: AllowedIPs still has 192.168.7.0/24")
  })

  test("a client that widens its AllowedIPs reaches nothing beyond the network", () => {
    laptop.machine.sh(`wg set wg0 peer ${settingOf(file, "PublicKey")} allowed-ips 0.0.0.0/0,::/0
      ip route add ${OUTSIDE} dev wg0; ip route add ${two.address} dev wg0`)
    expect([laptop.ask(OUTSIDE), laptop.ask(two.address)]).toEqual(["EHOSTUNREACH", "EHOSTUNREACH"])
  })

  test("detach ends the access at once, and the last one frees the port", () => {
    expect(one.status().problems.map(({ code }) => code)).toEqual(["single_server"])
    expect(one.status().kernel.repairs).toBe(0)
    one.ovl("detach laptop")
    expect(one.machine.sh("ip -all netns exec wg show all peers")).not.toContain(
      laptop.machine.run("wg show wg0 public-key"),
    )
    one.ovl(`attach --network red --wireguard tablet --ip ${LAPTOP}`)
    expect(laptop.ask(WEB, BRIEFLY)).toBe("timeout")
    one.ovl("detach phone tablet")
    expect(one.machine.sh(`ss -Hlun sport = :51820; ip netns; ls /run/wireguard; iptables -S`)).not.toMatch(
      /51820|wireguard-|ovlw/,
    )
  })
})
