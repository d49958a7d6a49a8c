/** `ovl attach --tap`, with ISC's DHCP client and the kernel's IPv6 as the guest. `everything.test.ts` boots a real one. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { ingress, link } from "../../src/netlink/index.ts"
import { OUTSIDE, TestCluster, type TestNode } from "../support/cluster.ts"
import { pace, until } from "../support/wait.ts"
import { describeAsRoot } from "../support/needs.ts"
import { reboot } from "../support/reboot.ts"
import { sendSegment, TapGuest } from "../support/tap-guest.ts"

const PEER = ["10.65.10.2", "fd00:65:10::2"] as const
const GUEST = ["10.65.10.9", "fd00:65:10::9"] as const
const DEVICE = { tap: "vm1", mac: "52:54:00:00:00:09" }
const NODE6 = "2001:db8:1::51"
const OUTSIDE6 = "2001:db8:1::1"
/** Sends bursts that fit every buffer, and waits for all replies to each. */
const SOLICIT_ROUTERS = `import socket
icmp = socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6)
icmp.settimeout(2)
for burst in range(20):
    for _ in range(30): icmp.sendto(bytes([133] + 7 * [0]), ("ff02::2", 0, 0, socket.if_nametoindex("eth0")))
    for _ in range(30): icmp.recv(1500)`

describeAsRoot("guests on tap devices", () => {
  let cluster: TestCluster
  let one: TestNode
  let two: TestNode
  let guest: TapGuest
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n2", "n1"] })
    one = cluster.node("n1")
    two = cluster.node("n2")
    one.machine.sh(`ip addr add ${NODE6}/64 dev eth0 nodad; ip route add default via ${OUTSIDE6}`)
    cluster.outside.run(`ip addr add ${OUTSIDE6}/64 dev eth0 nodad`)
    one.ovl("network create red --subnet 10.65.10.0/24 --subnet 10.65.11.0/24 --subnet fd00:65:10::/64")
    one.ovl("network create inner --subnet 10.65.30.0/24 --internal")
    two.ovl(`run -d --network red --name peer --ip ${PEER[0]} --ip6 ${PEER[1]}`)
  })
  afterAll(() => cluster.close())

  const EVERYWHERE = [...PEER, OUTSIDE, OUTSIDE6]
  const reached = (addresses: readonly string[], options = "-W5") =>
    addresses.filter((address) => guest.sh(`ping -c1 ${options} ${address} 2>&1 || true`).includes("1 received"))
  const leftOvers = () => one.machine.sh("{ ip -o link; ls /run/netns; } | grep tap || true")

  test("DHCP gives address, routes, name server, MTU and name", async () => {
    const options = `--ip ${GUEST[0]} --ip6 ${GUEST[1]} --mac ${DEVICE.mac} -p 8080:80`
    const { stdout, stderr } = one.try(`attach --network red --tap vm1 --name db ${options}`)
    expect(stderr).toContain(`mac=${DEVICE.mac}`)
    expect(stdout).toBe("db\n")
    expect(two.ovl("endpoint ls")).toMatch(/^db .* tap vm1$/m)
    expect(one.machine.run("ip link show vm1")).toMatch(/altname ovl-tap-\d+/)
    // A DHCP client of the host is not taken for the guest.
    one.machine.sh(
      "busybox udhcpc -n -t1 -T1 -s /bin/true -i $(ip -o link | grep -o 'ovlt[0-9a-f]*') 2>&1 | grep discover",
    )
    expect(one.try("status --json").stdout).not.toContain("guest_mac_wrong")
    guest = await TapGuest.start(one.machine, DEVICE)
    expect(await guest.lease(4)).toMatchObject({
      ip_address: GUEST[0],
      subnet_mask: "255.255.255.0",
      routers: "10.65.10.1",
      rfc3442_classless_static_routes: "24 10 65 11 0 0 0 0 0 10 65 10 1",
      domain_name_servers: "10.65.10.1",
      interface_mtu: "1450",
      host_name: "db",
      dhcp_lease_time: "4294967295",
    })
  })

  test("router advertisements give the routes, DHCPv6 the only address", async () => {
    await until(() => guest.sh("ip -6 route").includes("default via fe80::"), "the guest has a router")
    expect(await guest.lease(6)).toMatchObject({ ip6_address: GUEST[1], dhcp6_name_servers: "fd00:65:10::1" })
    expect(guest.sh("ip -6 route")).toContain("fd00:65:10::/64 dev eth0")
    expect(guest.sh("ip -6 -o addr show scope global").split("\n")).toHaveLength(1)
  })

  test("the first packets reach the overlay and the outside, in full size; names resolve both ways", () => {
    expect(reached(EVERYWHERE, "-W5 -s 1402 -M do")).toEqual(EVERYWHERE)
    // Routers do not fragment IPv6: the first reply teaches the sender the guest's MTU.
    reached([OUTSIDE6], "-W0.2 -s 4000")
    expect(reached(EVERYWHERE, "-W5 -s 4000")).toEqual(EVERYWHERE)
    for (const server of ["10.65.10.1", "fd00:65:10::1"])
      expect(guest.sh(`busybox nslookup peer. ${server}`)).toContain(PEER[0])
    expect(two.exec("peer", "ping -c2 -i0.05 -W5 db")).toContain("2 received, 0% packet loss")
  })

  test("a packet whose hop limit ends at the guest's router is answered, as traceroute needs", () => {
    const answer = (address: string) => guest.sh(`ping -n -c1 -t1 -W5 ${address} 2>&1 || true`)
    expect(answer(OUTSIDE)).toMatch(/From 192\.0\.0\.8 .*Time to live exceeded/)
    expect(answer(OUTSIDE6)).toMatch(/From fe80::.*Time exceeded/)
  })

  test("a published port leads to the guest, which sees the client's address", async () => {
    const server = guest.start("busybox httpd -f -vv -h /proc/sys/kernel")
    await until(() => guest.sh("ss -Hlnt") !== "", "the server listens")
    for (const host of [one.address, `[${NODE6}]`])
      expect(cluster.outside.run(`curl -sI http://${host}:8080/ostype`)).toContain("200 OK")
    server.signal("SIGKILL")
    expect((await server.ended).stderr).toMatch(/192\.168\.1\.1\].*2001:db8:1::1\]/s)
  })

  test("ovl ping and ovl trace work from and to a guest", () => {
    for (const line of ["ping -c 1 db peer", "ping -c 1 peer db", "trace db peer", "trace peer db"])
      expect({ line, ...one.try(line) }).toMatchObject({ status: 0 })
  })

  test("packets from another address arrive nowhere", () => {
    const counters = "grep ^Icmp: /proc/net/snmp"
    const received = () => [two.exec("peer", counters), cluster.outside.run(counters), one.machine.run(counters)]
    const before = received()
    guest.sh("ip addr add 10.65.10.99/24 dev eth0")
    expect(reached([PEER[0], OUTSIDE, one.address], "-W0.2 -I 10.65.10.99")).toEqual([])
    guest.sh("ip addr del 10.65.10.99/24 dev eth0")
    expect(received()).toEqual(before)
  })

  test("traffic goes on without the daemon, and its start changes nothing", async () => {
    const filters = () =>
      one.machine.sh(
        "tc filter show dev vm1 ingress; tc -n ovl_tap-vm1 filter show dev guest0 ingress; ip netns exec ovl_tap-vm1 nft -a list ruleset",
      )
    const before = filters()
    await one.stop("SIGKILL")
    guest.sh("ip neigh flush all")
    expect(reached(EVERYWHERE)).toEqual(EVERYWHERE)
    await one.resume()
    expect(filters()).toBe(before)
    expect(guest.sh("busybox udhcpc -nq -s /bin/true 2>&1")).toContain(`lease of ${GUEST[0]} obtained`)
  })

  test("damage is repaired while the guest runs", async () => {
    one.machine.sh(`tc qdisc del dev vm1 ingress; ip link set vm1 down
      ip netns exec ovl_tap-vm1 sh -ec 'nft flush ruleset; ip rule del priority 1; ip link del guest0; ip link del eth0'`)
    await until(
      () => reached(EVERYWHERE, "-W0.3").length === EVERYWHERE.length,
      "everything is reachable again",
      40_000,
    )
    expect(one.ovl("events")).toContain("ingress filters of vm1 of guest db")
    expect(guest.sh("busybox udhcpc -nq -s /bin/true 2>&1")).toContain(`lease of ${GUEST[0]} obtained`)
  })

  test("the guest is reachable again after `ip netns del` of its tap namespace", async () => {
    one.machine.run("ip netns del ovl_tap-vm1")
    await until(() => one.machine.run("ip netns list").includes("ovl_tap-vm1"), "the namespace is back", 90_000)
    await until(() => reached(EVERYWHERE, "-W1").length === EVERYWHERE.length, "everything is reachable again", 40_000)
  }, 150_000)

  test("damage that the data plane does not see is repaired too", async () => {
    one.ovl("attach --network red --tap vm3")
    one.machine.sh("tc qdisc del dev vm1 ingress; ip link del vm3")
    await until(() => reached([PEER[0]], "-W1").length === 1, "the peer is reachable again", 40_000)
    await until(() => leftOvers().includes("vm3:"), "the second device is back", 40_000)
    one.ovl("detach vm3")
  })

  test("no frame is lost while filters are replaced, as after an upgrade", async () => {
    const { socket } = one.machine
    const index = link.indexOf(socket, "vm1")!
    const filters = ingress.list(socket, index)
    const ping = guest.start(`ping -q -c 200 -i 0.002 ${PEER[0]}`)
    while (ping.running) {
      ingress.replace(socket, index, filters)
      await pace(1)
    }
    expect((await ping.ended).stdout).toContain("200 received")
    expect(ingress.list(socket, index)).toEqual(filters)
  })

  test("guests of one host exchange large segments without checksums, if the receiver has offloads", () => {
    const ends = ["vm4", "vm5"].map((tap) => one.endpoint(one.ovl(`attach --network red --tap ${tap}`)))
    const arrived = [true, false].map((offloads) => sendSegment(one.machine, ends, { bytes: 60_000, offloads }))
    for (const { name } of ends) one.ovl(`detach ${name}`)
    expect(arrived).toEqual([
      { bytes: 60_000, hasChecksum: false },
      { bytes: 1_000, hasChecksum: true },
    ])
  })

  test("a flood of requests is cut off, and the next lease works", () => {
    expect(() => guest.sh(`python3 -Sc '${SOLICIT_ROUTERS}'`)).toThrow("timed out")
    expect(guest.sh("busybox udhcpc -nq -t 20 -T 1 -s /bin/true 2>&1")).toContain(`lease of ${GUEST[0]} obtained`)
  })

  test("the device is back after a reboot, with the same address", async () => {
    await guest.stop()
    await reboot(one)
    one.machine.run("ip link del vm1")
    await one.resume()
    await until(() => leftOvers().includes("vm1:"), "the tap device exists")
    guest = await TapGuest.start(one.machine, DEVICE)
    expect((await guest.lease(4)).ip_address).toBe(GUEST[0])
    expect(reached([PEER[0], OUTSIDE])).toHaveLength(2)
  })

  test.each([
    ["attach --network red --tap vm1 --name other", 4, "tap_taken"],
    ["attach --network red --tap eth0", 4, "tap_taken"],
    ["attach --network red --tap vm2 --name peer", 4, "name_taken"],
    ["attach --network blue --tap vm2", 3, "network_not_found"],
    ["attach --network red --tap vm%d", 2, "ifname_invalid"],
    ["attach --network red --tap vm2 --ifname eth1", 2, "options_conflict"],
    ["attach --network red --tap vm2 --user no-such-user", 3, "user_unknown"],
    ["attach --network red --tap vm2 -p 8080:80", 4, "port_taken"],
    ["attach --network red --tap vm2 -p 8081:80 --no-egress", 2, "port_without_egress"],
    ["network connect inner db", 4, "guest_has_one_network"],
  ])("ovl %s is refused and changes nothing", (line, status, code) => {
    const before = leftOvers()
    expect(one.try(`${line} --json`)).toMatchObject({ status, stderr: expect.stringContaining(code) })
    expect(leftOvers()).toBe(before)
  })

  test("detach removes the device under a running guest", async () => {
    expect(one.machine.run("ip -d link show vm1")).toContain("user root")
    one.ovl("detach db")
    expect(leftOvers()).toBe("")
    await guest.stop()
  })

  test("another MAC gets no answer, and status names the right one", async () => {
    one.ovl("attach --network inner --tap vm1 --user nobody")
    expect(one.machine.run("ip -d link show vm1")).toContain("user nobody")
    const { mac } = one.endpoint("vm1")
    guest = await TapGuest.start(one.machine, DEVICE)
    expect(() => guest.sh("busybox udhcpc -nq -t1 -T1 -s /bin/true")).toThrow("no lease")
    const hints = () =>
      one
        .status()
        .problems.filter(({ code }) => code === "guest_mac_wrong")
        .map(({ hint }) => hint)
    expect(hints()).toEqual([expect.stringContaining(`mac=${mac}`)])
    guest.sh(`ip link set eth0 address ${mac}`)
    // dhclient first asks for the address of its former lease, which is refused.
    const lease = await guest.lease(4)
    expect([lease.ip_address, lease.routers, hints()]).toEqual(["10.65.30.2", undefined, []])
  })

  test("an internal network has no way out; down leaves nothing", () => {
    guest.sh("ip route add default via 10.65.30.1")
    expect(reached(["10.65.30.1"])).toHaveLength(1)
    expect(reached([OUTSIDE], "-W0.3")).toEqual([])
    one.ovl("down")
    expect(leftOvers()).toBe("")
  })
})
