/** The kernel runs modprobe on behalf of some system calls, and the caller waits for it. */
import { strict as assert } from "node:assert"
import { EGRESS_BRIDGE_NAME } from "../../../src/model/kernel/dataplane.ts"
import type { Scenario } from "../scenario.ts"
import { healthy } from "./steps.ts"

const REQUESTS = "/run/module-requests"
/** Writes each request with the control groups of its callers. */
const RECORD_REQUESTS = `cat > /root/modprobe << 'END'
#!/bin/sh
callers=$(grep -ls call_usermodehelper /proc/[0-9]*/task/*/wchan | sed s/wchan/cgroup/)
echo "$*" $(cat /dev/null $callers) >> ${REQUESTS}
exec /sbin/modprobe "$@"
END
chmod +x /root/modprobe
echo /root/modprobe > /proc/sys/kernel/modprobe`

/** A request whose only caller is networkd, which asks for the driver of a port that may be gone by then. */
const BY_SYSTEMD = "netdev-[^ ]+( 0::/system.slice/systemd-networkd[^ ]+)+$"

export const modules: Scenario = {
  name: "modules",
  from: "cluster",
  checks: (site, { server } = site) => ({
    "ovl requests no module for a missing interface, from a node's last workload to its next": async () => {
      await healthy(site)
      await server.sh(`${RECORD_REQUESTS}
        ovl rm --force $(ovl ps -q)
        while [ -e /sys/class/net/${EGRESS_BRIDGE_NAME} ]; do sleep 1; done
        ovl run -d --network red --name first`)
      // The control: ifconfig looks up its interface by an ioctl.
      await server.sh("busybox ifconfig control0 || true")
      const requested = await server.sh(`grep -vE '${BY_SYSTEMD}' ${REQUESTS} | grep -o 'netdev-[^ ]*' | sort -u`)
      assert.equal(requested, "netdev-control0")
    },
  }),
}
