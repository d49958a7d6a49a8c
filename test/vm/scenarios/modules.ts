/** The kernel runs modprobe on behalf of some system calls, and the caller waits for it. */
import { strict as assert } from "node:assert"
import { EGRESS_BRIDGE_NAME } from "../../../src/model/kernel/dataplane.ts"
import type { Scenario } from "../scenario.ts"
import { healthy } from "./steps.ts"

const REQUESTS = "/run/module-requests"
const RECORD_REQUESTS = `printf '#!/bin/sh\\necho "$*" >> ${REQUESTS}\\nexec /sbin/modprobe "$@"\\n' > /root/modprobe
chmod +x /root/modprobe
echo /root/modprobe > /proc/sys/kernel/modprobe`

export const modules: Scenario = {
  name: "modules",
  from: "cluster",
  checks: (site, { server } = site) => ({
    "no module is requested for a missing interface, from a node's last workload to its next": async () => {
      await healthy(site)
      await server.sh(`${RECORD_REQUESTS}
        ovl rm --force $(ovl ps -q)
        while [ -e /sys/class/net/${EGRESS_BRIDGE_NAME} ]; do sleep 1; done
        ovl run -d --network red --name first`)
      // The control: ifconfig looks up its interface by an ioctl.
      await server.sh("busybox ifconfig control0 || true")
      assert.equal(await server.sh(`grep -o 'netdev-.*' ${REQUESTS} | sort -u`), "netdev-control0")
    },
  }),
}
