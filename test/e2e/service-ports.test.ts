/** A service's published port answers on every node. test/long/services/ has the rarer situations. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { OUTSIDE, TestCluster, type TestNode } from "../support/cluster.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../support/needs.ts"
import { expectToOutlastFlush } from "../support/open-connections.ts"
import { ServicePeer, targetsOf } from "../support/service-peer.ts"
import { ask, type Client, runMember } from "../support/service-ports.ts"
import { until } from "../support/wait.ts"

describeUnless(NOT_ROOT, notInstalled("python3"))("a port on every node", () => {
  let cluster: TestCluster
  let busy: TestNode
  let empty: TestNode
  let outside: Client
  let before: string[]

  const kernelOf = ({ machine }: TestNode) =>
    machine.sh(
      "ip -br link; ip rule; ip netns; iptables -S; nft list tables | grep -Ev 'notrack|probes' | sort; sysctl net.ipv4.conf.eth0.forwarding net.netfilter.nf_conntrack_tcp_timeout_close_wait",
    )

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["busy", "empty"] })
    ;[busy, empty] = cluster.nodes as [TestNode, TestNode]
    outside = { machine: cluster.outside, source: OUTSIDE }
    for (const { machine } of cluster.nodes) machine.run("sysctl -qw net.ipv4.conf.all.rp_filter=1")
    busy.ovl("network create red --subnet 10.65.10.0/24")
    await runMember(busy, "web", "--network red")
    before = cluster.nodes.map(kernelOf)
  })
  afterAll(() => cluster.close())

  test("answers at once on a node without endpoints, and the member sees the client's address", () => {
    const ports = "--port 80 --port 53:80/udp -p 8080:80 -p 5300:53/udp"
    expect(busy.json(`service create web --network red --check none ${ports}`)).not.toHaveProperty("problems")
    for (const { address } of [empty, busy]) {
      expect(ask(outside, address, 8080)).toBe(`web ${OUTSIDE} 1`)
      expect(ask(outside, address, 5300, { protocol: "udp" })).toBe(`web ${OUTSIDE} 1`)
    }
  })

  test("answers the nodes and the member itself", () => {
    for (const { machine } of [empty, busy]) expect(ask({ machine }, "127.0.0.1", 8080)).toBe("web 247.113.0.1 1")
    expect(ask({ machine: busy.machine }, empty.address, 8080)).toBe("web 247.113.0.1 1")
    const member = { machine: busy.machine, netns: "/run/netns/ovl-web" }
    expect(ask(member, busy.address, 8080)).toBe("web 247.113.0.1 1")
  })

  test("answers a container whose address is guarded as by Docker 28, and a guest with its own address", async () => {
    const { machine } = busy
    machine.sh(`set -e
for n in 1 2; do
  ip link add br$n up type bridge; ip addr add 172.30.$n.1/24 dev br$n; ip netns add c$n
  ip link add c$n up master br$n type veth peer name eth0 netns c$n
  ip -n c$n link set eth0 up; ip -n c$n addr add 172.30.$n.2/24 dev eth0; ip -n c$n route add default via 172.30.$n.1
  sysctl -qw net.ipv4.conf.br$n.forwarding=1
done
ip tuntap add tap0 mode tap; ip link set tap0 master br2
iptables -t raw -A PREROUTING -d 172.30.1.2 ! -i br1 -j DROP`)
    const from = (name: string) => ask({ machine, netns: `/run/netns/${name}` }, busy.address, 8080, { waitSeconds: 1 })
    await until(() => from("c1") === "web 247.113.0.1 1", "the container is answered")
    await until(() => from("c2") === "web 172.30.2.2 1", "the guest is answered")
    machine.sh("iptables -t raw -D PREROUTING -d 172.30.1.2 ! -i br1 -j DROP; ip link del tap0")
    for (const n of [1, 2]) machine.sh(`ip link del c${n}; ip netns del c${n}; ip link del br${n}`)
  })

  test("refuses a connection when its only member is drained", () => {
    busy.ovl("service drain web web")
    for (const { address } of [empty, busy]) expect(ask(outside, address, 8080)).toBe("ECONNREFUSED")
  })

  test("leaves nothing after the service, and has needed no repair", () => {
    busy.ovl("service rm web")
    expect(cluster.nodes.map(kernelOf)).toEqual(before)
    for (const node of cluster.nodes) expect(node.status()).toMatchObject({ health: "ok", kernel: { repairs: 0 } })
  })

  test("open connections to a workload's port outlast `nft flush ruleset`", async () => {
    await ServicePeer.run(busy, "echo", "--network red -p 8081:8080 -p 8081:8080/udp")
    await expectToOutlastFlush(cluster.outside, [busy], targetsOf([busy.address], 8081))
  })

  test("so do those to a service's port, by either node", async () => {
    busy.ovl("service create echo --network red --check none --port 8080 --port 8080/udp -p 8082:8080 -p 8082:8080/udp")
    await expectToOutlastFlush(cluster.outside, [busy, empty], targetsOf([busy.address, empty.address], 8082))
  })
})
