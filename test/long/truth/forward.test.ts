/** Other programs break a host's forwarding in many ways, or only seem to, and its status tells which. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { READING_MS } from "../../../src/agent/forwarding/forwarding-monitor.ts"
import { PROBE_MARKS, PROBE_PORTS } from "../../../src/packets/forwarding-probe.ts"
import {
  OUTSIDE,
  OUTSIDE_UNDERLAY,
  ovlCommand,
  TestCluster,
  type TestNode,
  withCluster,
} from "../../support/cluster.ts"
import { describeAsRoot, describeUnless, NOT_ROOT, notInstalled } from "../../support/needs.ts"
import { faultsOf, statusOf, untilObserved, untilProblem, untilStatus } from "../../support/observed.ts"
import { outlast, until } from "../../support/wait.ts"

const TIMEOUT_MS = 240_000
const GATEWAY6 = "2001:db8:1::1"
const TARGET = `${OUTSIDE}:443`

/** Sends datagrams with the mark of a probe to the outside, from each source port of probes. */
const IMITATOR = `
import socket, struct, time
while True:
    for port in range(${PROBE_PORTS[0]}, ${PROBE_PORTS[1]} + 1):
        with socket.socket(type=socket.SOCK_DGRAM) as sender:
            sender.bind(("", port))
            sender.sendto(struct.pack(">II", ${PROBE_MARKS.inHost}, port), ("${OUTSIDE}", 9))
    print("sent", flush=True)
    time.sleep(4)
`

const table = (chain: string) => ({
  change: `nft 'table inet other { chain c { ${chain}; }; }'`,
  undo: "nft delete table inet other",
})

interface Fault {
  what: string
  change: string
  undo: string
  code: string
  message: RegExp
}

const FAULTS: Fault[] = [
  {
    what: "a firewall that drops only IPv6",
    ...table("type filter hook forward priority 0; meta nfproto ipv6 drop"),
    code: "egress_failing",
    message: /^IPv6 egress: .*table inet other/,
  },
  {
    what: "a firewall that drops the answers",
    ...table("type filter hook forward priority 0; meta nfproto ipv4 ct direction reply drop"),
    code: "egress_failing",
    message: /node n2 answers this host, but not its workloads: .*table inet other/,
  },
  {
    what: "a firewall that admits only the LAN",
    ...table("type filter hook forward priority 0; oifname eth0 ip daddr != 192.168.1.0/24 drop"),
    code: "egress_failing",
    message: /to the outside: .*table inet other/,
  },
  {
    what: "source NAT to a wrong address",
    ...table("type nat hook postrouting priority 50; ip saddr 172.18.0.0/16 snat ip to 192.168.1.99"),
    code: "egress_failing",
    message: /node n2 answers this host, but not its workloads: .*table inet other/,
  },
  {
    what: "a lost default route",
    change: "ip route del default",
    undo: `ip route add default via ${OUTSIDE_UNDERLAY}`,
    code: "egress_failing",
    message: /^IPv4 egress: .*default route/,
  },
  {
    what: "a lost default route of IPv6",
    change: "ip -6 route del default",
    undo: `ip -6 route add default via ${GATEWAY6}`,
    code: "egress_failing",
    message: /^IPv6 egress: .*default route/,
  },
  {
    what: "a routing rule against the egress subnet",
    change: "ip rule add from 172.18.0.0/16 iif ovl_gwbridge prohibit priority 50",
    undo: "ip rule del priority 50",
    code: "egress_failing",
    message: /rule.*prohibit/,
  },
  {
    what: "a queue on the bridge that drops everything",
    // The ping gives the workload its gateway's MAC, without which its connection would never reach the host.
    change: `ip netns exec ovl-web ping -c1 -W5 ${OUTSIDE}; tc qdisc add dev ovl_gwbridge root pfifo limit 0
      ip netns exec ovl-web timeout 1 bash -c 'echo >/dev/tcp/${OUTSIDE}/80'; true`,
    undo: "tc qdisc del dev ovl_gwbridge root",
    code: "egress_failing",
    message: /ovl_gwbridge sends nothing/,
  },
  {
    what: "a gateway that does not exist",
    change: "ip route replace default via 192.168.1.250; ip netns exec ovl-web ping -c1 -W1 203.0.113.1; true",
    undo: `ip route replace default via ${OUTSIDE_UNDERLAY}`,
    code: "outside_unreachable",
    message: /the gateway 192\.168\.1\.250 .* does not answer/,
  },
  {
    what: "a lost IPv6 address of the uplink",
    change: "ip -6 addr del 2001:db8:1::51/64 dev eth0",
    undo: `ip -6 addr add 2001:db8:1::51/64 dev eth0 nodad; ip -6 route replace default via ${GATEWAY6}`,
    code: "egress_failing",
    message: /^IPv6 egress: the uplink eth0 has lost its IPv6 address: .*2001:db8:1::51/,
  },
  {
    what: "a rule that untracks all packets",
    ...table("type filter hook prerouting priority -300; notrack"),
    code: "port_not_forwarded",
    message: /^ports? .*table inet other switches off connection tracking/,
  },
  {
    what: "a firewall that drops neighbour discovery",
    // The workload's connection makes the host ask for its gateway, and starts a probe afterwards.
    change: `ip6tables -I INPUT -i eth0 -p ipv6-icmp -j DROP; ip -6 neigh flush dev eth0
      ip netns exec ovl-web timeout 3 bash -c 'echo >/dev/tcp/2001:db8:9::1/80' || true`,
    undo: "ip6tables -D INPUT -i eth0 -p ipv6-icmp -j DROP",
    code: "outside_unreachable",
    message: /^IPv6 egress: .*chain INPUT .* drops neighbour discovery/,
  },
  {
    what: "a dead target of --egress-probe",
    ...table("type filter hook prerouting priority 0; ip saddr 203.0.113.1 drop"),
    code: "outside_unreachable",
    message: /203\.0\.113\.1:443 answers (neither|this host)/,
  },
  {
    what: "another program's NAT that takes a port",
    ...table("type nat hook prerouting priority -150; meta nfproto ipv4 tcp dport 8080 redirect to 9"),
    code: "port_not_forwarded",
    message: /^port 0\.0\.0\.0:8080\/tcp of web: .*table inet other/,
  },
  {
    what: "a rule that drops a port in IPv6 before conntrack",
    ...table("type filter hook prerouting priority -300; meta nfproto ipv6 udp dport 5300 drop"),
    code: "port_not_forwarded",
    message: /^port \[::\]:5300\/udp of web: .*table inet other/,
  },
  {
    what: "a rule after routing that drops the connections to a workload's port",
    ...table("type filter hook postrouting priority 0; ip protocol tcp ct original proto-dst 8080 drop"),
    code: "port_not_forwarded",
    message: /^port 0\.0\.0\.0:8080\/tcp of web: .*table inet other/,
  },
  {
    what: "a rule after routing that drops a service's connections before the transit",
    ...table("type filter hook postrouting priority 0; oifname ovl_ingress drop"),
    code: "port_not_forwarded",
    message: /8081\/tcp of service site: .*table inet other/,
  },
  {
    what: "a rule that drops a service's connections behind the transit",
    ...table("type filter hook forward priority 0; iifname ovl_ingress drop"),
    code: "port_unanswered",
    message: /8081\/tcp of service site/,
  },
  {
    what: "the administrator's rule against egress",
    change: "iptables -A OVL-USER -i ovl_gwbridge -j DROP",
    undo: "iptables -F OVL-USER",
    code: "probe_dropped",
    message: /^IPv4 egress: this host .*OVL-USER/,
  },
]

/** The faults that show only while a workload calls the address `to`. */
const OUTAGES: (Omit<Fault, "code"> & { to: string })[] = [
  {
    what: "source NAT to a wrong address for the outside alone",
    ...table("type nat hook postrouting priority 50; ip daddr != 192.168.1.0/24 snat ip to 192.0.2.99"),
    to: OUTSIDE,
    message: /with the source 192\.0\.2\.99 instead of 192\.168\.1\.51: .*table inet other/,
  },
  {
    what: "a tunnel that takes the outside and carries nothing",
    change: `ip link add vpn0 arp off type veth peer name vpn1; ip addr add 198.18.0.2/30 dev vpn0
      ip link set vpn0 up; ip link set vpn1 up; ip route add 128.0.0.0/1 dev vpn0`,
    undo: "ip link del vpn0",
    to: OUTSIDE,
    message: /leave by vpn0 instead of eth0: .*128\.0\.0\.0\/1/,
  },
  {
    what: "an uplink that loses TCP in IPv6",
    change: `nft 'table netdev other { chain c { type filter hook egress device eth0 priority 0; ip6 nexthdr tcp drop; }; }'`,
    undo: "nft delete table netdev other",
    to: GATEWAY6,
    message: /^IPv6 egress: .*not even from the running node n2/,
  },
]

describeUnless(NOT_ROOT, notInstalled("python3"))("the observation of forwarding on two nodes", () => {
  let cluster: TestCluster
  let one: TestNode
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"], start: false })
    one = cluster.node("n1")
    cluster.outside.run(`ip -6 addr add ${GATEWAY6}/64 dev eth0 nodad`)
    for (const [at, { machine }] of cluster.nodes.entries())
      machine.sh(`ip -6 addr add 2001:db8:1::5${at + 1}/64 dev eth0 nodad; ip -6 route add default via ${GATEWAY6}`)
    // Only a gateway that has answered before can fall silent.
    one.machine.run(`ping -c1 -w10 ${GATEWAY6}`)
    await one.serve({ extra: ["--egress-probe", TARGET] })
    await cluster.node("n2").join(one)
    one.ovl("network create red --subnet 10.65.10.0/24 --subnet fd00:65:10::/64")
    one.ovl("run -d --network red --name web -p 8080:80,5300:53/udp")
    one.ovl("service create site --network red --port 81:80 --select web --check none -p 8081:81")
  }, TIMEOUT_MS)
  afterAll(() => cluster.close())

  const untilAllWork = () =>
    untilStatus(one, (status) => {
      const own = (status.observations ?? []).filter((each) => ["egress", "port"].includes(each.function))
      return faultsOf(status).length === 0 && own.length === 9 && own.every(({ state }) => state === "working")
    })
  const observedAt = (subject: string) =>
    statusOf(one).observations?.find((each) => each.subject === subject)?.observedAt

  test.each(FAULTS)(
    "$what is reported as $code",
    async ({ change, undo, code, message }) => {
      await untilAllWork()
      one.machine.sh(change)
      try {
        const problem = await untilStatus(one, ({ problems }) => problems.find((each) => message.test(each.message)))
        expect<string>(problem.code).toBe(code)
      } finally {
        one.machine.sh(undo)
      }
      await untilAllWork()
    },
    TIMEOUT_MS,
  )

  test.each(OUTAGES)(
    "$what is reported while a workload calls the outside",
    async ({ change, undo, to, message }) => {
      await untilAllWork()
      const call = () => one.try(["exec", "web", "timeout", "2", "bash", "-c", `echo >/dev/tcp/${to}/80`])
      const subject = to === OUTSIDE ? "IPv4" : "IPv6"
      await untilStatus(one, ({ observations }) => {
        call()
        return observations?.some((each) => each.subject === subject && each.detail.includes("users are answered"))
      })
      one.machine.sh(change)
      try {
        const problem = await untilStatus(one, ({ problems }) => {
          call()
          return problems.find((each) => message.test(each.message))
        })
        expect<string>(problem.code).toBe("outside_unreachable")
      } finally {
        one.machine.sh(undo)
      }
      call()
      await untilAllWork()
    },
    TIMEOUT_MS,
  )

  test.each(["del default", "replace default via 192.168.1.250"])(
    "after ip route %s, the hint restores the former gateway",
    async (change) => {
      await untilAllWork()
      one.machine.sh(`ip route ${change}; ip netns exec ovl-web ping -c1 -W1 203.0.113.1; true`)
      const { hint } = await untilStatus(one, ({ problems }) => problems.find(({ cause }) => cause))
      one.machine.sh(hint.split("`")[1] ?? hint)
      await untilAllWork()
    },
    TIMEOUT_MS,
  )

  test(
    "the hints for a firewall that forwards nothing admit users' traffic too",
    async () => {
      await untilAllWork()
      const { change, undo } = table("type filter hook forward priority 0; policy drop")
      one.machine.sh(change)
      const problems = [await untilProblem(one, "egress_failing"), await untilProblem(one, "port_not_forwarded")]
      for (const { hint } of problems) one.machine.sh(hint)
      await untilAllWork()
      const ping = one.try(`exec web ping -c1 -W5 ${OUTSIDE}`)
      const connect = cluster.outside.try(["timeout", "5", "bash", "-c", `echo >/dev/tcp/${one.address}/8080`])
      one.machine.sh(undo)
      expect({ ping: ping.status, connect: connect.stderr }).toEqual({
        ping: 0,
        connect: expect.stringMatching(/refused/),
      })
    },
    TIMEOUT_MS,
  )

  test(
    "another program's bridge that takes the egress subnet is named",
    async () => {
      await untilAllWork()
      one.machine.sh("ip link add other0 type veth peer name other1; ip link set other0 up; ip link set other1 up")
      one.machine.run("ip addr add 172.18.0.1/24 dev other0")
      const { message } = await untilProblem(one, "egress_failing")
      one.machine.run("ip link del other0")
      expect(message).toMatch(/routed to other0: .*172\.18\.0\.0\/24/)
    },
    TIMEOUT_MS,
  )

  test(
    "a probe leaves no half-open connection at a server, and is not in a capture",
    async () => {
      const two = cluster.node("n2")
      two.ovl("run -d --network red --name far")
      await untilObserved(two, "IPv4", /^node n1 has answered/)
      const capture = two.machine.start([...ovlCommand(), "capture", "far", "ip", "--count", "1"])
      await until(() => capture.stderr.includes("capturing on n2"), "the capture has begun")
      expect(two.try("doctor -v").stdout).toMatch(/^ok +egress +a packet from far to 192.168.1.51 is answered/m)
      two.exec("far", `ping -c1 -W5 ${OUTSIDE}`)
      expect((await capture.ended).stdout).toMatch(/echo request/i)
      await until(() => one.machine.run("ss -Htn state syn-recv") === "", "the server has no half-open connection")
      two.ovl("rm --force far")
    },
    TIMEOUT_MS,
  )

  test(
    "a workload that calls dead servers causes a probe, and no problem",
    async () => {
      await untilAllWork()
      await outlast(2 * READING_MS)
      const before = observedAt("IPv4")
      const calls = "while :; do for n in 2 3 4; do timeout 0.5 bash -c 'echo >/dev/tcp/203.0.113.'$n/80; done; done"
      const caller = one.machine.start(["ip", "netns", "exec", "ovl-web", "bash", "-c", calls])
      const probed = await untilStatus(one, (status) => observedAt("IPv4") !== before && status)
      caller.signal("SIGKILL")
      expect(faultsOf(probed)).toEqual([])
    },
    TIMEOUT_MS,
  )

  test(
    "a workload that imitates probes from all their ports does not hide a firewall",
    async () => {
      await untilAllWork()
      const imitator = one.machine.start(["ip", "netns", "exec", "ovl-web", "python3", "-c", IMITATOR])
      const { change, undo } = table("type filter hook forward priority 0; ip daddr 198.51.100.0/24 drop")
      try {
        await until(() => imitator.stdout.includes("sent"), "the imitations are sent")
        one.machine.sh(change)
        expect((await untilProblem(one, "egress_failing")).message).toContain("to the outside")
      } finally {
        imitator.signal("SIGKILL")
        one.machine.try(undo)
      }
    },
    TIMEOUT_MS,
  )

  test(
    "a saved rule set records probes after it is loaded again",
    async () => {
      await untilAllWork()
      const before = observedAt("IPv4")
      one.machine.sh("(echo delete table inet ovl; nft list table inet ovl) > /run/saved.nft; nft -f /run/saved.nft")
      await untilStatus(one, () => observedAt("IPv4") !== before)
      await untilAllWork()
    },
    TIMEOUT_MS,
  )

  test(
    "a port that admits only certain clients is no problem once such a client is answered, until that client fails too",
    async () => {
      await untilAllWork()
      const { change, undo } = table(`type filter hook forward priority 0; ip saddr 192.168.1.52 tcp dport 80 drop`)
      one.machine.sh(change)
      await untilProblem(one, "port_not_forwarded")
      // The workload's reset is an answer.
      cluster.outside.try(["bash", "-c", `echo >/dev/tcp/${one.address}/8080`])
      expect(await untilObserved(one, "0.0.0.0:8080/tcp", /users/)).not.toMatchObject({ state: "failing" })
      one.machine.run("nft insert rule inet other c tcp dport 80 drop")
      const outage = await untilStatus(one, ({ problems }) => {
        cluster.outside.try(["timeout", "3", "bash", "-c", `echo >/dev/tcp/${one.address}/8080`])
        return problems.find(({ message }) => /8080.*users' connections now fail too/.test(message))
      })
      expect(outage).toMatchObject({ code: "probe_dropped", level: "warning" })
      one.machine.sh(undo)
      await untilAllWork()
    },
    TIMEOUT_MS,
  )

  test(
    "a node that answers nothing is no fault of egress",
    async () => {
      await cluster.powerOff(cluster.node("n2"))
      one.machine.run("ip route add 10.99.0.0/24 dev eth0")
      expect(await untilObserved(one, "IPv4", /no target answers/)).toMatchObject({ state: "not_observed" })
      expect(statusOf(one).observations?.filter(({ state }) => state === "failing")).toEqual([])
    },
    TIMEOUT_MS,
  )
})

describeAsRoot("the observation of forwarding on a single node", () => {
  test(
    "says what it cannot observe, and still finds a firewall that drops",
    () =>
      withCluster({ nodes: ["n1"] }, async (cluster) => {
        const one = cluster.node("n1")
        one.ovl("network create red --subnet 10.65.10.0/24")
        one.ovl("run -d --network red --name web -p 8080:80")
        expect(await untilObserved(one, "IPv4", /no target answers/)).toMatchObject({ state: "not_observed" })
        expect(await untilObserved(one, "0.0.0.0:8080/tcp", /no other node/)).toMatchObject({ state: "not_observed" })
        one.try(["exec", "web", "bash", "-c", `echo >/dev/tcp/${OUTSIDE}/80`])
        expect(await untilObserved(one, "IPv4", /users are answered/)).toMatchObject({ state: "working" })
        one.machine.sh(table("type filter hook forward priority 0; policy drop").change)
        expect((await untilProblem(one, "egress_failing")).message).toContain("table inet other")
      }),
    TIMEOUT_MS,
  )

  test(
    "a firewall that is there from the start is an error only while it drops all connections of workloads",
    () =>
      withCluster({ nodes: ["n1"] }, async (cluster) => {
        const one = cluster.node("n1")
        const allowList = `type filter hook forward priority 0; iifname ovl_gwbridge ip daddr != ${OUTSIDE_UNDERLAY} drop`
        one.machine.sh(table(allowList).change)
        one.ovl("network create red --subnet 10.65.10.0/24")
        one.ovl("run -d --network red --name web")
        // A rule in OVL-USER is no excuse for a drop in another table.
        one.machine.run("iptables -A OVL-USER -p tcp --dport 25 -j DROP")
        const call = (to: string) => one.try(["exec", "web", "timeout", "3", "bash", "-c", `echo >/dev/tcp/${to}/3128`])
        await untilProblem(one, "probe_dropped")
        call(OUTSIDE)
        await untilProblem(one, "egress_failing")
        call(OUTSIDE_UNDERLAY)
        await untilProblem(one, "probe_dropped")
        one.machine.run("nft insert rule inet other c drop")
        const outage = await untilStatus(one, ({ problems }) => {
          call(OUTSIDE_UNDERLAY)
          return problems.find(({ message }) => message.includes("users' connections now fail too"))
        })
        expect(outage).toMatchObject({ code: "probe_dropped", level: "warning" })
      }),
    TIMEOUT_MS,
  )
})
