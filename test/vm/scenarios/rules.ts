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
        await client.until("ovl run -d --network shut --name caller")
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
      "its removal refuses it again, and both nodes are healthy": async () => {
        await server.sh("ovl rule rm $(ovl rule ls -q)")
        await isRefused()
        await healthy(site)
        await site.onHosts((host) => host.sh("ovl network inspect shut --kernel --json | grep '\"inSync\": true'"))
      },
    }
  },
}
