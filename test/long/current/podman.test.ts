/** `make test SUITE=current`: Podman and netavark of Debian unstable, with their own settings and systemd. */
import { setDefaultTimeout } from "bun:test"
import { describeAsRoot } from "../../support/needs.ts"
import { podmanFlows } from "../../support/podman-flows.ts"
import { importBox } from "../../support/podman-host.ts"
import { addSystemNode, BOOT_TIMEOUT_MS } from "../../support/system-host.ts"

setDefaultTimeout(BOOT_TIMEOUT_MS)

describeAsRoot("Podman of Debian unstable", () =>
  podmanFlows({
    backend: "netavark",
    compose: "podman compose",
    async addNode(cluster) {
      const node = await addSystemNode(cluster, "n1", { system: ".cache/debian-sid", init: "systemd" })
      node.machine.sh("systemctl stop docker.socket docker; rm -f /run/docker.sock; systemctl start podman.socket")
      importBox(node.machine)
      return node
    },
  }),
)
