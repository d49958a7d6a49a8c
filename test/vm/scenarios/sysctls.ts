/** What new namespaces inherit from a machine's first one, which only a virtual machine lets a test change. */
import { strict as assert } from "node:assert"
import type { Guest } from "../guest.ts"
import type { Scenario } from "../scenario.ts"
import { IN_MEDIA } from "./steps.ts"

const LAB = `name: same
sites: { home: { subnet: 10.9.0.0/24, public-address: 198.51.100.20 } }
nodes: { n1: { site: home } }
networks: { red: { subnet: 10.1.0.0/24 } }
workloads:
  a: { node: n1, network: red }`
const NAMESPACES = "/run/ovl-lab/same/ns"

/** As Docker, distributions and hardening guides set them. */
const CHANGES = [
  "net.ipv4.ip_forward=1 net.ipv4.tcp_congestion_control=reno net.ipv4.tcp_rmem=8192",
  ...["all", "default"].flatMap((device) => [
    ...["rp_filter=1", "arp_ignore=2", "proxy_arp=1", "send_redirects=0"].map((is) => `net.ipv4.conf.${device}.${is}`),
    ...["forwarding=1", "disable_ipv6=1", "accept_ra=0", "use_tempaddr=2"].map((is) => `net.ipv6.conf.${device}.${is}`),
  ]),
].join(" ")

/** The lines of the switch, a host, a site's router and a workload, in a lab that is new. */
async function sysctlsOfLab(host: Guest): Promise<string[]> {
  const list = "sysctl -a -r '^net.ipv4.(tcp_congestion_control|tcp_.mem)|^net.ipv..conf.(all|default|lo|eth0)\\.'"
  const output = await host.sh(`ovl lab up -q - > /dev/null <<END\n${LAB}\nEND
    for each in ${NAMESPACES}/*.net; do nsenter --net=$each ${list} | sed "s|^|$each |"; done
    nsenter --mount=${NAMESPACES}/n1.mnt nsenter --net=/run/netns/ovl-a ${list}
    ovl lab down > /dev/null 2>&1`)
  return output.split("\n")
}

export const sysctls: Scenario = {
  name: "sysctls",
  from: "booted",
  checks: ({ server }) => {
    let first: string[] = []
    const isSameWith = (mode: number) => async () => {
      await server.sh(`sysctl -w ${CHANGES} net.core.devconf_inherit_init_net=${mode}`)
      assert.deepEqual(await sysctlsOfLab(server), first)
    }
    return {
      "a lab's workload does not forward": async () => {
        await server.sh(`${IN_MEDIA}; dpkg -i ovl_*.deb; sysctl -w net.core.devconf_inherit_init_net=2`)
        first = await sysctlsOfLab(server)
        assert.ok(first.includes("net.ipv4.conf.eth0.forwarding = 0"), first.join("\n"))
      },
      "the lab is the same when namespaces inherit changed values of both families": isSameWith(1),
      "and when they inherit from their creator": isSameWith(3),
      "outside a lab a workload inherits, and doctor names the router that relies on it": async () => {
        await server.sh("sysctl -w net.core.devconf_inherit_init_net=0; ovl serve &> serve.log &")
        await server.until("grep 'is ready' serve.log")
        await server.sh(`ovl network create lan --subnet 10.2.0.0/24 --router 10.2.0.254
          ovl run -d --network lan --name relies --ip 10.2.0.254
          ovl run -d --network lan --name asks --sysctl net.ipv4.ip_forward=1`)
        assert.equal(await server.sh("ip netns exec ovl-relies sysctl -n net.ipv4.conf.eth0.arp_ignore"), "2")
        assert.match(await server.sh("ovl doctor || true"), /^warning +forwarding .*ip_forward=1\): relies$/m)
      },
    }
  },
}
