/** `make test SUITE=containers`: the first command of a container with `--dns`, under Debian's Podman with CNI. */
// Runs alone: ovl reads resolv.conf while Podman starts the command.
import { expect, test } from "bun:test"
import { OUTSIDE, withCluster } from "../../support/cluster.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { preparePodman } from "../../support/podman-host.ts"

describeAsRoot("Podman with --dns", () => {
  test("the first command resolves a name of its network, also of an internal one", () =>
    withCluster({ nodes: ["n1"] }, async (cluster) => {
      const node = cluster.node("n1")
      preparePodman(node.machine, "cni")
      node.ovl("network create red --subnet 10.65.10.0/24")
      node.ovl("network create inner --subnet 10.65.20.0/24 --internal")
      node.ovl("run -d --network red,inner --name peer")
      node.ovl("install podman")
      const lookUp = (network: string) =>
        node.machine.run(`podman run --rm --network ${network} --dns ${OUTSIDE} box nslookup -type=a peer`)
      expect(lookUp("red")).toContain("Address: 10.65.10.2")
      expect(lookUp("inner")).toContain("Address: 10.65.20.2")
    }))
})
