/** A VPN that takes a host's default route by rules, as wg-quick does. The step ends with the routing as it was. */
import { OUTSIDE } from "../../support/cluster.ts"
import { ask, runMember } from "../../support/service-ports.ts"
import { until } from "../../support/wait.ts"
import type { Chore } from "../chore.ts"
import { onTwoNodes } from "./avoidance.ts"

const RULES = ["not fwmark 51820 table 51820", "table main suppress_prefixlength 0"]

export const useVpn: Chore = {
  ...onTwoNodes,
  command: "use-vpn",
  // A profile's strict reverse path filter would close the port.
  possible: (situation) => onTwoNodes.possible(situation) && !situation.host.profile,
  isAsynchronous: true,
  async perform(site, { host }) {
    const node = site.node(host.name)
    const { outside } = site.cluster
    const setRules = (verb: string) => node.machine.sh(RULES.map((rule) => `ip rule ${verb} ${rule}`).join(" && "))
    node.ovl("network create vpn --subnet 10.65.96.0/24")
    const member = await runMember(node, "beside-vpn", "--network vpn -p 7996:80")
    node.machine.connect("vpn0", outside, "vpn0")
    // Like a VPN's server, the far end accepts only the client's address.
    outside.sh(`set -e; ip addr add 198.18.19.1/30 dev vpn0
      nft 'table ip vpn { chain in { type filter hook input priority 0; iifname vpn0 ip saddr != 198.18.19.2 drop; }; }'`)
    node.machine.sh("ip addr add 198.18.19.2/30 dev vpn0 && ip route add default dev vpn0 table 51820")
    setRules("add")
    const answer = () => ask({ machine: outside, source: OUTSIDE }, node.address, 7996, { waitSeconds: 1 })
    await until(() => answer().startsWith("beside-vpn "), "the published port answers by the uplink")
    setRules("del")
    outside.sh("ip link del vpn0 && nft delete table ip vpn")
    member.signal("SIGTERM")
    node.ovl("rm --force beside-vpn")
    return node.try("network rm vpn")
  },
}
