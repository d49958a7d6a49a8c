/** Which rules of other programs keep VXLAN tracked. */
import { beforeAll, expect, test } from "bun:test"
import { needsTracking } from "../../src/kernel/firewall/tracking-rules.ts"
import { NetfilterSocket } from "../../src/netlink/nfnetlink.ts"
import { hostsOfGroup, type TestHost } from "../support/host.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../support/needs.ts"

const chain = (hook: string, rules: string, more = "", type = "filter") =>
  `nft 'table inet t { ${more} chain c { type ${type} hook ${hook} priority 0; ${rules}; }; }'`
const NEW = "-m conntrack --ctstate NEW -j ACCEPT"
const NAT = "iptables -t nat -A"

const NEEDED = [
  `iptables -A INPUT -p udp --dport 4789 ${NEW}`,
  `iptables -N a; iptables -A OUTPUT -g a; iptables -A a -m state --state NEW -j ACCEPT`,
  "iptables -A INPUT -p icmp -m conntrack --ctstate RELATED -j ACCEPT",
  "iptables -t mangle -A OUTPUT -j CONNMARK --restore-mark",
  `${NAT} POSTROUTING -o eth0 -j MASQUERADE`,
  `${NAT} POSTROUTING -s 192.168.0.0/20 -j SNAT --to 192.0.2.1`,
  `${NAT} POSTROUTING ! -s 10.0.0.0/8 -j MASQUERADE`,
  chain("input", "ct state established,related accept"),
  chain("input", 'iifname vmap { "eth0" : jump zone }', "chain zone { udp dport 4789 ct state new accept; };"),
  chain("output", "udp dport 4000-5000 dnat ip to 192.0.2.1", "", "nat"),
]
const NOT_NEEDED = [
  "iptables -P INPUT DROP; iptables -A INPUT -p udp -m multiport --dports 4789,4794 -j ACCEPT",
  `iptables -A INPUT -p tcp --dport 22 ${NEW}; iptables -A FORWARD ${NEW}; ip6tables -A INPUT ${NEW}`,
  // As Docker's.
  `${NAT} POSTROUTING -s 172.16.0.0/12 ! -o docker0 -j MASQUERADE; ${NAT} PREROUTING -p tcp --dport 80 -j DNAT --to 172.17.0.2`,
  chain("input", "udp dport 53 ct state new accept; ip6 saddr ::1 ct state new accept"),
  `iptables -N OVL-INPUT; iptables -A INPUT -j OVL-INPUT; iptables -A OVL-INPUT ${NEW}`,
]

describeUnless(NOT_ROOT, notInstalled("nft"))("VXLAN of 192.168.1.51", () => {
  const startHost = hostsOfGroup()
  let host: TestHost
  beforeAll(async () => {
    host = await startHost("host")
  })

  const isNeededAfter = (script: string, local = "192.168.1.51") => {
    host.sh(`set -e; nft flush ruleset; ${script}`)
    return NetfilterSocket.use(host.fd, (socket) => needsTracking(socket, local, 4789))
  }

  test.each(NEEDED)("needs tracking after %s", (script) => expect(isNeededAfter(script)).toBe(true))
  test.each(NOT_NEEDED)("needs none after %s", (script) => expect(isNeededAfter(script)).toBe(false))

  test("an IPv6 address has the rules of its own family", () => {
    const needs = ["iptables", "ip6tables"].map((tool) => isNeededAfter(`${tool} -A INPUT ${NEW}`, "fd00::1"))
    expect(needs).toEqual([false, true])
  })
})
