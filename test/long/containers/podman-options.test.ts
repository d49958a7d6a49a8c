/** `make test SUITE=containers`: the options of a current Podman's `network create` and `run --network`. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { join } from "node:path"
import { OUTSIDE, TestCluster, type TestNode } from "../../support/cluster.ts"
import { ROOT } from "../../support/environment.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { preparePodman } from "../../support/podman-host.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(120_000)

describeAsRoot("Podman's options", () => {
  let cluster: TestCluster
  let one: TestNode
  const podman = (line: string) => one.machine.run(`podman ${line}`).trim()
  const refusal = (line: string) => one.machine.try(`podman ${line}`).stderr
  const warnings = () =>
    one.status().problems.flatMap(({ code, message }) => (code === "container_option_ignored" ? message : []))

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1"], start: false })
    one = cluster.node("n1")
    one.machine.env.PATH = `${join(ROOT, ".cache/conda-containers/bin")}:${one.machine.env.PATH}`
    preparePodman(one.machine, "netavark")
    one.machine.sh(`sed -i "/^cgroups/d; s|/.*/crun|$(command -v runc)|" /etc/containers/containers.conf`)
    await one.serve()
    one.ovl("install podman")
  })
  afterAll(async () => {
    one.machine.try(["sh", "-c", "podman rm -af -t0; find /sys/fs/cgroup/libpod_parent -depth -type d -delete"])
    await cluster.close()
  })

  test("a creation that fails leaves no network in the cluster", () => {
    const create = "network create -d ovl --subnet 10.65.10.0/24"
    expect(refusal(`${create} --dns 10.65.10.53 bad`)).toContain("option --dns")
    expect(refusal(`${create} --route 10.1.0.0/24,10.66.0.1 bad`)).toContain("option --route")
    expect(one.get<unknown[]>("networks")).toEqual([])
  })

  test("--route reaches through a router and through the host, also from the file that ovl writes", async () => {
    const routes = `--route 10.1.0.0/24,10.65.10.9,50 --route ${OUTSIDE}/32,10.65.10.1`
    podman(`network create -d ovl --subnet 10.65.10.0/24 ${routes} -o allow-spoof routed`)
    one.ovl("run -d --network routed --name router --ip 10.65.10.9")
    one.exec("router", "ip addr add 10.1.0.5/32 dev lo")
    podman("network rm routed")
    await until(() => podman("network ls").includes("routed"), "the file is back", 30_000)
    const script = `ip route; ping -c1 -W5 10.1.0.5 && ping -c1 -W5 ${OUTSIDE}`
    const shown = one.machine.run([
      "podman",
      ..."run --rm --cap-add NET_RAW --network routed box sh -c".split(" "),
      script,
    ])
    expect(shown).toMatch(/10\.1\.0\.0\/24 via 10\.65\.10\.9 dev eth0 +metric 50/)
    expect(warnings()).toEqual([])
  })

  test("a route through the host does not cut off a container whose way out is a bridge network", () => {
    podman("run -d --name bridged --network podman --cap-add NET_RAW box sleep 1000")
    podman("network connect routed bridged")
    expect(podman("exec bridged ip route")).toContain("10.1.0.0/24 via 10.65.10.9")
    podman(`exec bridged ping -c1 -W5 ${OUTSIDE}`)
    podman("rm -f -t0 bridged")
  })

  test("a second address of one family is refused", () => {
    expect(refusal("run --rm --network routed:ip=10.65.10.20,ip=10.65.10.21 box ip addr")).toContain("10.65.10.21")
  })

  test("the name servers of network update are reported until they are dropped", async () => {
    podman("network update --dns-add 192.0.2.53 routed")
    await until(() => warnings().length > 0, "the warning appears", 30_000)
    expect(warnings()).toEqual([expect.stringContaining("network routed: option network update --dns-add 192.0.2.53")])
    podman("run --rm --network routed box ip addr")
    podman("network update --dns-drop 192.0.2.53 routed")
    await until(() => warnings().length === 0, "the warning ends", 30_000)
  })

  test("ignored options are reported over a restart, and end with their container or network", async () => {
    podman("network create -d ovl --interface-name br7 named")
    podman("run -d --name web --network named:host_interface_name=web0 box sleep 1000")
    await one.stop()
    await one.resume()
    expect(warnings()).toEqual([
      expect.stringContaining("network named: option --interface-name br7"),
      expect.stringContaining("container web: option host_interface_name=web0"),
    ])
    podman("rm -f -t0 web")
    expect(warnings()).toHaveLength(1)
    one.ovl("network rm named")
    expect(warnings()).toEqual([])
  })
})
