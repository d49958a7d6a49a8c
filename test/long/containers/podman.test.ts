/** `make test SUITE=containers`: Debian's Podman by CNI, and a current one by netavark. */
import { setDefaultTimeout } from "bun:test"
import { join } from "node:path"
import { ROOT } from "../../support/environment.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { podmanFlows } from "../../support/podman-flows.ts"
import { preparePodman } from "../../support/podman-host.ts"

setDefaultTimeout(120_000)

for (const backend of ["netavark", "cni"] as const)
  describeAsRoot(`Podman by ${backend}`, () =>
    podmanFlows({
      backend,
      compose: "podman-compose",
      async addNode(cluster) {
        const node = await cluster.addNode("n1")
        const { machine } = node
        if (backend === "netavark")
          machine.env.PATH = `${join(ROOT, ".cache/conda-containers/bin")}:${machine.env.PATH}`
        preparePodman(machine, backend)
        // Pods need control groups.
        machine.sh(`sed -i "/^cgroups/d; s|/.*/crun|$(command -v runc)|" /etc/containers/containers.conf`)
        return node
      },
    }),
  )
