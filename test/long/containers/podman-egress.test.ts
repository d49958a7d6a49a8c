/** `make test SUITE=containers`: closed egress with Podman's containers. */
import { afterAll, afterEach, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { TestCluster, type TestNode } from "../../support/cluster.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { OTHER, OTHER6, Outside, RESOLVER, WATCHED } from "../../support/outside.ts"
import { preparePodman } from "../../support/podman-host.ts"
import { until } from "../../support/wait.ts"
import { join } from "node:path"
import { ROOT } from "../../support/environment.ts"

setDefaultTimeout(120_000)
const USE_DEBIAN_HELPERS = `sed -i 's|"/usr/libexec/podman"|"/usr/lib/podman"|; /^cgroups/d; s|/.*/crun|'$(command -v runc)'|' /etc/containers/containers.conf`

for (const backend of ["cni", "netavark"] as const)
  describeAsRoot(`closed egress with Podman and ${backend}`, () => {
    let cluster: TestCluster
    let outside: Outside
    let node: TestNode
    const podman = (line: string) => node.machine.run(`podman ${line}`)
    const fetches = (host: string) =>
      node.machine.try(`podman exec app busybox timeout 3 busybox wget -qO- ${host}`).stdout === "hello\n"
    const leakedNames = () => outside.askedNames().filter((name) => name.startsWith("other"))
    const warnings = () => node.status().problems.filter(({ code }) => code === "egress_not_closed")

    beforeAll(async () => {
      cluster = await TestCluster.start({ nodes: ["n1"], start: false })
      outside = await Outside.start(cluster)
      node = cluster.node("n1")
      const { env } = node.machine
      if (backend === "netavark") env.PATH = `${join(ROOT, ".cache/conda-containers/bin")}:${env.PATH}`
      preparePodman(node.machine, backend)
      if (backend === "netavark") node.machine.sh(USE_DEBIAN_HELPERS)
      await node.serve()
      node.ovl("install podman")
      if (backend === "cni") node.ovl("network create shut --closed-egress")
      else podman("network create -d ovl -o closed-egress=true shut")
      node.ovl("rule add shut --from app --to dns:api.example.test --port 80")
      await until(() => podman("network ls").includes("shut"))
    })
    afterEach(() => void podman("rm -f -t0 app"))
    afterAll(() => cluster.close())

    test.each(["--network shut", `--network shut --dns ${RESOLVER}`])(
      "with %s, only the allowed name passes",
      async (options) => {
        podman(`run -d --name app --cap-add NET_RAW ${options} box busybox ping -q ${WATCHED}`)
        await until(() => fetches("api.example.test"))
        const reached = ["other.example.test", OTHER].filter(fetches)
        const found = { reached, names: leakedNames(), packets: outside.arrivals(), warnings: warnings() }
        expect(found).toEqual({ reached: [], names: [], packets: 0, warnings: [] })
      },
    )

    test("a further network with IPv6 gives IPv6 egress, under the rules", async () => {
      node.ovl("network create dual --closed-egress --subnet 10.67.0.0/24 --subnet fd00:67::/64")
      node.ovl("rule add dual --from app --to dns:six.example.test --port 80")
      await until(() => podman("network ls").includes("dual"))
      podman("run -d --name app --network shut box sleep 600")
      podman("network connect dual app")
      const allowed = ["api.example.test", "six.example.test"]
      expect([...allowed, `[${OTHER6}]`].filter(fetches)).toEqual(allowed)
    })

    test("a ping blames no rule on a way that the filter does not cover", () => {
      podman("network create --subnet 10.91.0.0/24 bypass")
      podman("run -d --name app --cap-add NET_ADMIN --network shut,bypass box sleep 600")
      podman(`exec app ip route add ${OTHER} via 10.91.0.1`)
      const { status, stdout } = node.try(`ping -c 1 app ${OTHER}`)
      expect({ status, stdout }).toEqual({ status: 0, stdout: expect.not.stringContaining("no rule allows") })
    })

    test("status names a bridge network of Podman", async () => {
      podman("network create side")
      podman("run -d --name app --network shut,side box sleep 600")
      await until(() => warnings().length > 0)
      expect(warnings()).toMatchObject([{ message: expect.stringMatching(/egress of app .*on the bridge/) }])
      await until(() => fetches("api.example.test"))
    })
  })
