/** Closed networks and flows on a kernel whose br_netfilter is a module. */
import { strict as assert } from "node:assert"
import type { Scenario } from "../scenario.ts"
import { healthy } from "./steps.ts"

const BLOCKED = "/etc/modprobe.d/blocked.conf"
const ADDRESSES = ["10.66.0.9", "[fd00:66::9]"]
const fetchFrom = (address: string, seconds: number) =>
  `ip netns exec ovl-caller curl -fsS -m ${seconds} ${address}/hostname`

export const rules: Scenario = {
  name: "rules",
  from: "cluster",
  checks(site, { server, client } = site) {
    const isRefused = async () => {
      for (const address of ADDRESSES) assert.match(await client.sh(`${fetchFrom(address, 3)} || true`), /\(28\)/)
    }
    return {
      "a node that cannot load br_netfilter refuses an endpoint on a closed network": async () => {
        await healthy(site)
        await client.sh(`echo 'install br_netfilter /bin/false' > ${BLOCKED}`)
        await server.sh(`ovl network create shut --subnet 10.66.0.0/24 --subnet fd00:66::/64 --closed
          ovl run -d --network shut --name db --ip 10.66.0.9 --ip6 fd00:66::9 -- busybox httpd -f -h /etc`)
        assert.match(await client.sh("ovl run -d --network shut --json || true"), /bridge_filter_missing/)
        await client.sh(`rm ${BLOCKED}`)
        await client.untilStarted("caller", "--network shut")
      },
      "a connection is refused, and recorded": async () => {
        await isRefused()
        assert.match(await server.until("ovl flows shut --refused"), /caller +db +80\/tcp +refused/)
      },
      "the suggested rule allows it": async () => {
        await server.sh("ovl rule suggest -q shut --refused | sh")
        for (const address of ADDRESSES) assert.equal(await client.until(fetchFrom(address, 20)), "db")
        assert.match(await server.until("ovl flows shut"), /caller +db +80\/tcp +allowed/)
      },
      "the fast path takes further connections, and counts them": async () => {
        const entries =
          "ip netns exec $(ovl network inspect shut --json | grep -o '1-[0-9a-f]\\{10\\}') sysctl -n net.netfilter.nf_conntrack_count"
        const counted = async () => Number(/80\/tcp +allowed +(\d+)/.exec(await server.until("ovl flows shut"))![1])
        for (const host of [server, client]) assert.match(await host.sh("ovl status || true"), /by the shortcut: shut/)
        const before = Number(await client.sh(entries))
        const connections = await counted()
        for (const address of ADDRESSES) await client.sh(`for n in 1 2 3 4 5; do ${fetchFrom(address, 20)}; done`)
        assert.ok(Number(await client.sh(entries)) < before + 5, "conntrack has seen the connections")
        assert.equal(await counted(), connections + 10)
      },
      "it follows ports that come and go, also with their namespace": async () => {
        await client.sh(`ovl run -d --network shut --name brief; ovl rm -f brief
          ip netns add own; ovl attach --network shut --netns own --name own; ip netns del own`)
        await client.until("! ovl endpoint inspect own")
        await client.until("ovl status | grep 'by the shortcut: shut'")
        assert.doesNotMatch(await client.sh("journalctl -u ovl"), /shortcut removed/)
      },
      "the rule's removal refuses it again, and both nodes are healthy": async () => {
        await server.sh("ovl rule rm $(ovl rule ls -q)")
        await isRefused()
        await healthy(site)
        await site.onHosts((host) => host.sh("ovl network inspect shut --kernel --json | grep '\"inSync\": true'"))
      },
    }
  },
}
