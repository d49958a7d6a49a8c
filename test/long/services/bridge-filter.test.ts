/** `make test SUITE=services`: a host without br_netfilter, and a stand-in for modprobe. `make vm` loads the real module. */
import { expect, setDefaultTimeout, test } from "bun:test"
import { withCluster } from "../../support/cluster.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(120_000)
const FILTERS = "cat /proc/sys/net/bridge/bridge-nf-call-* | xargs"

/** The sysctls are on, as the module leaves them, and hidden until modprobe succeeds. */
const WITHOUT_MODULE = `set -e
ip netns add other
for enter in "" "ip netns exec other"; do $enter sh -c 'echo 1 | tee /proc/sys/net/bridge/bridge-nf-call-*'; done
mount -t tmpfs hidden /proc/sys/net/bridge
mkdir /run/bin
cat > /run/bin/modprobe <<'END'
#!/bin/sh
[ -e /run/installed ] || { echo "Module br_netfilter not found" >&2; exit 1; }
[ "$1" = --dry-run ] || umount /proc/sys/net/bridge
END
chmod +x /run/bin/modprobe`

describeAsRoot("br_netfilter", () => {
  test("is reported while it is missing, and kept away from other bridges when it is loaded", () =>
    withCluster({ nodes: ["n1"], start: false }, async (cluster) => {
      const node = cluster.node("n1")
      node.machine.sh(WITHOUT_MODULE)
      node.machine.env.PATH = `/run/bin:${node.machine.env.PATH}`
      await node.serve()
      node.ovl("network create red --internal")
      node.ovl("run -d --network red --name web")
      expect(node.try("service create web --network red --port 80 --check none").stderr).toContain("not confirmed")
      expect(node.status().problems[0]!.message).toContain("br_netfilter: Module br_netfilter not found")
      const refused = node.try("run -d --network red --json")
      expect(refused.stdout + refused.stderr).toContain("bridge_filter_missing")
      // It looks in a new namespace, which has other sysctls.
      const doctor = ["unshare", "-m", "sh", "-c", 'mount -t tmpfs hidden /proc/sys/net; "$@" doctor', "sh"]
      expect(node.machine.try([...doctor, ...node.program]).stdout).toMatch(/^warn.*br_netfilter.*not found/m)
      node.machine.run("touch /run/installed")
      await until(() => node.status().kernel.inSync, "modprobe is tried again", 60_000)
      expect(node.machine.sh(`${FILTERS}; ip netns exec other sh -c '${FILTERS}'`)).toBe("0 0 0\n0 0 0\n")
      expect(node.machine.run(`ip netns exec ${node.hidden("red")} nft list tables`)).toContain("inet ovl")
    }))
})
