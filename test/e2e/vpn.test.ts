/** Egress and published ports beside a VPN that takes the host's default route. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { OUTSIDE, TestCluster, type TestNode } from "../support/cluster.ts"
import { ListeningClients } from "../support/listening-clients.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../support/needs.ts"
import { faultsOf, statusOf, untilObserved, untilProblem, untilStatus } from "../support/observed.ts"
import { ask, runMember } from "../support/service-ports.ts"
import { NO_WG_QUICK, WireguardDevice } from "../support/wireguard-device.ts"
import { until } from "../support/wait.ts"

const TIMEOUT_MS = 180_000
const CURL_REFUSED = 7
const FAR6 = "2001:db8:9::1"
/** An address that only the VPN's server has, and answers only in the VPN. */
const BEHIND_VPN = "203.0.113.77"
const NEWS = "/run/netns/ovl-news"

const inBothFamilies = (script: string) => `for ip in "ip -4" "ip -6"; do ${script}; done`
const HALVES = ["0.0.0.0/1", "128.0.0.0/1", "::/3", "2000::/4", "3000::/4"]

/** The routes and rules of each client, and the script that removes them. */
const VPNS = {
  "wg-quick": {
    up: inBothFamilies(`$ip route add default dev vpn0 table 51820; $ip rule add not fwmark 51820 table 51820
      $ip rule add table main suppress_prefixlength 0`),
    down: inBothFamilies(`$ip rule del table 51820; $ip rule del table main suppress_prefixlength 0
      $ip route flush table 51820`),
  },
  "a Tailscale exit node": {
    up: `ip route add throw 192.168.1.0/24 table 52; ip route add 172.18.0.0/16 dev vpn0 table 52
      ${inBothFamilies(`$ip route add default dev vpn0 table 52; $ip rule add pref 5270 table 52`)}`,
    down: inBothFamilies("$ip rule del pref 5270 table 52; $ip route flush table 52"),
  },
  OpenVPN: {
    up: HALVES.map((half) => `ip route add ${half} dev vpn0`).join("; "),
    down: HALVES.map((half) => `ip route del ${half} dev vpn0`).join("; "),
  },
}

describeUnless(NOT_ROOT, notInstalled("python3", "curl"))("beside a VPN with the default route", () => {
  let cluster: TestCluster
  let one: TestNode
  let before: string
  const routing = () => one.machine.sh("{ ip rule; ip -6 rule; ip route show table all | grep 'table 4795'; } | sort")
  const isAnswered = (address: string) =>
    one.try(["exec", "web", "timeout", "2", "bash", "-c", `echo >/dev/tcp/${address}/9`]).stderr.includes("refused")
  const hintedCommands = ({ hint }: { hint: string }) => hint.split("`")[1] ?? hint

  /** Returns the ways to the published ports that get no answer. */
  function unanswered(): string[] {
    const from = (source: string) => ({ machine: cluster.outside, source })
    const wait = { waitSeconds: 1 }
    const answers = {
      tcp: ask(from(OUTSIDE), one.address, 8080, wait),
      udp: ask(from(OUTSIDE), one.address, 8080, { ...wait, protocol: "udp" }),
      ipv6: ask(from(FAR6), "2001:db8:1::51", 8080, wait),
      service: ask(from(OUTSIDE), one.address, 8081, wait),
    }
    return Object.entries(answers).flatMap(([way, answer]) => (answer.startsWith("web ") ? [] : way))
  }

  const untilAnswered = () =>
    until(
      () => unanswered().length === 0,
      () => `the ports answer: ${unanswered()}\n${routing()}`,
    )

  /** Lets the client behind the VPN reach the uplink's address through the VPN. */
  function routeByVpn(): void {
    cluster.outside.sh(`set -e; ip addr replace 198.18.0.1/30 dev vpn0; ip route replace default via 198.18.0.2 table 7
      ip rule | grep -q 'lookup 7' || ip rule add from ${BEHIND_VPN} to ${one.address} lookup 7`)
  }

  async function withVpn(name: keyof typeof VPNS, run: () => Promise<void>): Promise<void> {
    one.machine.sh(`set -e; ${VPNS[name].up}`)
    try {
      await run()
    } finally {
      one.machine.sh(VPNS[name].down)
    }
    await until(() => routing() === before, routing)
  }

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1"], start: false })
    one = cluster.node("n1")
    one.machine.connect("vpn0", cluster.outside, "vpn0")
    // Like a VPN's server, the far end accepts only the client's address, except for the address behind it.
    cluster.outside.sh(`set -e; ip addr add 2001:db8:1::1/64 dev eth0 nodad; ip addr add ${FAR6}/128 dev lo
      ip addr add 198.18.0.1/30 dev vpn0; ip link set vpn0 up; ip addr add ${BEHIND_VPN}/32 dev lo
      nft 'table inet vpn { chain in { type filter hook prerouting priority 0; iifname vpn0 ip saddr 198.18.0.2 accept
        iifname vpn0 ip daddr ${BEHIND_VPN} accept; iifname vpn0 drop; ip daddr ${BEHIND_VPN} drop; }; }'`)
    one.machine.sh(`set -e; ip addr add 2001:db8:1::51/64 dev eth0 nodad; ip -6 route add default via 2001:db8:1::1
      ip addr add 198.18.0.2/30 dev vpn0; ip link set vpn0 up`)
    await one.serve()
    one.ovl("network create red --subnet 10.65.10.0/24 --subnet fd00:65:10::/64")
    await runMember(one, "web", "--network red -p 8080:80,8080:80/udp")
    one.ovl("service create site --network red --port 81:80 --select web --check none -p 8081:81")
    one.ovl("run -d --name news --network red -p 8082:80")
    one.ovl("service create feed --network red --port 81:80 --select news --check none -p 8083:81")
    await until(() => unanswered().length === 0, "the ports answer")
    before = routing()
  }, TIMEOUT_MS)
  afterAll(() => cluster.close())

  test.each(["wg-quick", "OpenVPN"] as const)(
    "a dead VPN of %s is reported, and the hint restores egress",
    async (name) => {
      cluster.outside.run("ip addr flush dev vpn0")
      await withVpn(name, async () => {
        await untilObserved(one, "IPv4", /leave by vpn0/)
        const problem = await untilStatus(one, ({ problems }) => {
          isAnswered(OUTSIDE)
          return problems.find(({ code }) => code === "outside_unreachable")
        })
        one.machine.sh(`set -e; ${hintedCommands(problem)}`)
        expect(isAnswered(OUTSIDE)).toBe(true)
        await untilStatus(one, (status) => faultsOf(status).length === 0)
        one.machine.sh(hintedCommands(problem).replaceAll(/add|replace/g, "del"))
      })
    },
    TIMEOUT_MS,
  )

  test.each(Object.keys(VPNS) as (keyof typeof VPNS)[])(
    "with %s, egress takes the VPN, and published ports answer by the uplink",
    async (name) => {
      cluster.outside.run("ip addr replace 198.18.0.1/30 dev vpn0")
      await withVpn(name, async () => {
        await untilAnswered()
        expect({ egress: isAnswered(BEHIND_VPN), faults: faultsOf(statusOf(one)) }).toEqual({
          egress: true,
          faults: [],
        })
      })
    },
    TIMEOUT_MS,
  )

  test.each(Object.keys(VPNS) as (keyof typeof VPNS)[])(
    "connections whose clients send only keepalives outlast the start of %s",
    async (name) => {
      using listeners = await ListeningClients.connect(
        one.machine,
        NEWS,
        cluster.outside,
        [
          [OUTSIDE, one.address, 8082],
          [FAR6, "2001:db8:1::51", 8082],
          [OUTSIDE, one.address, 8083],
        ],
        { keepsAlive: true },
      )
      await withVpn(name, async () => {
        await untilAnswered()
        await listeners.announce()
      })
    },
    TIMEOUT_MS,
  )

  test(
    "connections that came by the VPN to the uplink's address stay in it when its kill switch is lifted",
    async () => {
      const isBypassed = () => one.machine.run("ip rule").includes("4795")
      const connect = (port: number) =>
        ListeningClients.connect(one.machine, NEWS, cluster.outside, [[BEHIND_VPN, one.address, port]])
      routeByVpn()
      await withVpn("wg-quick", async () => {
        for (const port of [8082, 8083]) {
          await until(isBypassed, routing)
          one.machine.run("ip route add blackhole default metric 9 table 51820")
          await until(() => !isBypassed(), routing)
          using listeners = await connect(port)
          one.machine.run("ip route del blackhole default metric 9 table 51820")
          await untilAnswered()
          await listeners.announce()
        }
      })
    },
    TIMEOUT_MS,
  )

  test(
    "a connection that came by the VPN while the daemon was stopped stays in it",
    async () => {
      routeByVpn()
      await one.stop()
      await withVpn("wg-quick", async () => {
        using earlier = await ListeningClients.connect(one.machine, NEWS, cluster.outside, [
          [BEHIND_VPN, one.address, 8082],
        ])
        await one.resume()
        await untilAnswered()
        await earlier.announce()
      })
    },
    TIMEOUT_MS,
  )

  test(
    "a strict reverse path filter is reported with a hint that opens the ports",
    async () => {
      one.machine.run("sysctl -w net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.eth0.rp_filter=1")
      await withVpn("OpenVPN", async () => {
        const problem = await untilProblem(one, "port_unanswered")
        const withFilter = unanswered()
        one.machine.sh(hintedCommands(problem))
        expect({ withFilter, afterHint: unanswered() }).toEqual({
          withFilter: ["tcp", "udp", "service"],
          afterHint: [],
        })
      })
    },
    TIMEOUT_MS,
  )

  test(
    "the operator's routing rule ahead of the VPN still refuses a client",
    async () => {
      const ban = `to ${OUTSIDE} prohibit priority 31000`
      await withVpn("OpenVPN", async () => {
        await untilAnswered()
        one.machine.run(`ip rule add ${ban}`)
        const refused = unanswered()
        one.machine.run(`ip rule del ${ban}`)
        expect(refused).toEqual(["tcp", "udp", "service"])
      })
    },
    TIMEOUT_MS,
  )

  test.each([
    ["a Tailscale exit node", "ip rule VERB unreachable priority 6000", "the routing rule 6000"],
    ["wg-quick", "ip route VERB blackhole default metric 9 table 51820", "blackhole default table 51820"],
  ] as const)(
    "no reply bypasses %s with the kill switch `%s`, and status names it",
    async (name, command, named) => {
      await withVpn(name, async () => {
        one.machine.run(command.replace("VERB", "add"))
        try {
          await until(() => unanswered().join() === "tcp,udp,service", "only IPv6 is answered")
          await untilStatus(one, ({ problems }) => {
            unanswered()
            return problems.find(({ code, message }) => code === "port_unanswered" && message.includes(named))
          })
        } finally {
          one.machine.run(command.replace("VERB", "del"))
        }
        await untilAnswered()
      })
    },
    TIMEOUT_MS,
  )

  test(
    "the operator's connection marks keep the host's own port open, and leave published ports open",
    async () => {
      // The chain marks only connections without a mark, and runs after ovl's.
      one.machine.sh(`set -e; ip rule add fwmark 1 iif lo lookup main priority 1000
        nft 'table ip own { chain in { type filter hook prerouting priority -140; iifname eth0 ct mark 0 ct mark set 1; }
          chain out { type route hook output priority -150; meta mark set ct mark; }; }'`)
      const knock = () => cluster.outside.try(["curl", "-m2", "--interface", OUTSIDE, `http://${one.address}:9`]).status
      await withVpn("a Tailscale exit node", async () => {
        await untilAnswered()
        const status = knock()
        one.machine.sh("ip rule del priority 1000; nft delete table ip own")
        expect(status).toBe(CURL_REFUSED)
      })
    },
    TIMEOUT_MS,
  )

  describeUnless(NO_WG_QUICK)("the real wg-quick", () => {
    test(
      "leaves the ports open, is reported when its server dies after working, and stops without a trace",
      async () => {
        const [ofClient, ofServer] = [1, 2].map(() => one.machine.run("wg genkey").trim())
        const file = (key: string, own: string, peerKey: string, peer: string) =>
          `[Interface]\nPrivateKey=${key}\n${own}\n[Peer]\nPublicKey=${one.machine.run("wg pubkey", { input: peerKey })}\n${peer}`
        const client = new WireguardDevice(one.machine, one.address)
        const server = new WireguardDevice(cluster.outside, OUTSIDE)
        server.up(file(ofServer!, "Address=198.19.0.1/24\nListenPort=5182", ofClient!, "AllowedIPs=198.19.0.2"), "wg1")
        client.up(file(ofClient!, "Address=198.19.0.2/24", ofServer!, `AllowedIPs=0.0.0.0/0\nEndpoint=${OUTSIDE}:5182`))
        try {
          await untilAnswered()
          await untilObserved(one, "IPv4", /leave by wg0/)
          await untilStatus(one, (status) => {
            const egress = status.observations?.find(({ subject }) => subject === "IPv4")
            return isAnswered(OUTSIDE) && egress?.state === "working" && faultsOf(status).length === 0
          })
          server.down("wg1")
          await untilStatus(
            one,
            ({ problems }) => !isAnswered(OUTSIDE) && problems.find(({ message }) => message.includes("leave by wg0")),
            90_000,
          )
        } finally {
          client.down()
        }
        await until(() => routing() === before, routing)
      },
      TIMEOUT_MS,
    )
  })

  test("`ovl down` leaves none of the rules and routes", async () => {
    one.machine.sh(VPNS["a Tailscale exit node"].up)
    await until(() => routing().includes("table 4795"), "the default route is copied")
    one.ovl("down")
    expect(routing() + one.machine.sh("iptables-save; ip6tables-save")).not.toMatch(/4795|suppress|OVL-/)
  })
})
