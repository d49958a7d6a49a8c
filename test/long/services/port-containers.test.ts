/** Containers of the real Docker and Podman behind a service's published port. */
import { expect, setDefaultTimeout, test } from "bun:test"
import { OUTSIDE, type TestNode, withCluster } from "../../support/cluster.ts"
import { DockerHost, whyNoDocker } from "../../support/docker-host.ts"
import { DOCKER_TEST_MS } from "../../support/docker-lab.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../../support/needs.ts"
import { preparePodman } from "../../support/podman-host.ts"
import { ask, serveIn } from "../../support/service-ports.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(DOCKER_TEST_MS)

const CREATE = "service create web --network red --check none --port 80 --port 53:80/udp -p 8080:80 -p 5300:53/udp"

/** Imitates the forward chains that Docker 29 writes with `--firewall-backend nftables`, so that any engine will do. */
const dockerTable = (family: string) => `
table ${family} docker-bridges {
  chain filter-forward-in__docker_gwbridge {
    ct state established,related counter accept
    iifname docker_gwbridge counter drop comment "ICC"
    counter drop comment "UNPUBLISHED PORT DROP"
  }
  map filter-forward-in-jumps {
    type ifname : verdict
    elements = { "docker_gwbridge" : jump filter-forward-in__docker_gwbridge }
  }
  chain filter-FORWARD {
    type filter hook forward priority filter
    oifname vmap @filter-forward-in-jumps
  }
}`

describeUnless(whyNoDocker(), notInstalled("python3"))("Docker", () => {
  test("a port passes the nftables back end of Docker 29, which goes on guarding the container", () =>
    withCluster({ nodes: ["busy"] }, async (cluster) => {
      const [busy] = cluster.nodes as [TestNode]
      const { machine } = busy
      const outside = { machine: cluster.outside, source: OUTSIDE }
      const host = new DockerHost(busy, "current")
      try {
        await host.start("--iptables=false --ip6tables=false")
        host.importImage()
        busy.ovl("network create red --subnet 10.65.10.0/24")
        await host.hasNetwork("red")
        host.run("web", "--network red")
        const netns = host.docker("inspect -f {{.NetworkSettings.SandboxKey}} web").trim()
        await serveIn(busy, netns, "web")
        const own = /src (\S+)/.exec(machine.run(`nsenter --net=${netns} ip route get ${OUTSIDE}`))![1]!
        cluster.outside.run(`ip route add ${own} via ${busy.address}`)
        expect(ask(outside, own, 80)).toBe(`web ${OUTSIDE} 1`)
        const startDocker = () =>
          machine.run("nft -f -", { input: ["ip", "ip6"].map((each) => `${dockerTable(each)}\n`).join("") })
        const rules = () => machine.run("nft --stateless list table ip docker-bridges")
        startDocker()
        await until(() => rules().includes("port of a neighbour"), "ovl has added its rule for containers")
        const before = rules()
        busy.ovl(CREATE)
        expect(ask(outside, busy.address, 8080)).toBe(`web ${OUTSIDE} 1`)
        expect(ask(outside, own, 80, { waitSeconds: 1 })).toBe("timeout")
        machine.run(["nft", "flush table ip docker-bridges; flush table ip6 docker-bridges"])
        startDocker()
        const answers = () => ask(outside, busy.address, 8080, { waitSeconds: 1 }) === `web ${OUTSIDE} 1`
        await until(answers, "it answers after a restart of Docker")
        busy.ovl("service rm web")
        expect(rules()).toBe(before)
      } finally {
        await host.close()
      }
    }))

  test.each(["installed", "current"] as const)(
    "%s: a container sees the client's address in both families, and may be the client",
    (release) =>
      withCluster({ nodes: ["busy", "empty"] }, async (cluster) => {
        const [busy, empty] = cluster.nodes as [TestNode, TestNode]
        const outside = { machine: cluster.outside, source: OUTSIDE }
        cluster.outside.run("ip addr add 2001:db8:1::1/64 dev eth0 nodad")
        empty.machine.sh("ip addr add 2001:db8:1::2/64 dev eth0 nodad; iptables -P FORWARD DROP")
        const host = new DockerHost(busy, release)
        try {
          await host.start()
          host.importImage()
          if (!host.usesNftables) expect(busy.machine.run("iptables -S FORWARD")).toContain("-P FORWARD DROP")
          busy.ovl("network create red --subnet 10.65.10.0/24 --subnet fd00:65:10::/64")
          await host.hasNetwork("red")
          busy.ovl(CREATE)
          host.run("web", "--network red")
          host.run("neighbour", "")
          host.docker("network create -o com.docker.network.bridge.name=mine later")
          host.run("apart", "--network later")
          const inside = (name: string) => ({
            machine: busy.machine,
            netns: host.docker(`inspect -f {{.NetworkSettings.SandboxKey}} ${name}`).trim(),
          })
          await serveIn(busy, inside("web").netns, "web")
          await until(() => ask(outside, empty.address, 8080, { waitSeconds: 2 }) === `web ${OUTSIDE} 1`, "it answers")
          expect(ask(outside, busy.address, 8080, { message: "get 100000" })).toBe(`web ${OUTSIDE} 10`)
          expect(ask(outside, empty.address, 5300, { protocol: "udp" })).toBe(`web ${OUTSIDE} 1`)
          const byIpv6 = () => ask({ machine: cluster.outside }, "2001:db8:1::2", 8080, { waitSeconds: 2 })
          await until(() => byIpv6() === "web 2001:db8:1::1 1", "it answers in IPv6")
          for (const client of [inside("web"), inside("neighbour"), inside("apart"), busy])
            for (const { address } of cluster.nodes) expect(ask(client, address, 8080)).toStartWith("web ")
          expect(ask(busy, "127.0.0.1", 8080)).toStartWith("web ")
          expect(busy.status().problems.map(({ code }) => code)).toEqual(["single_server"])
          host.docker("stop web")
          await until(() => ask(outside, empty.address, 8080, { waitSeconds: 2 }) === "ECONNREFUSED", "it is refused")
        } finally {
          await host.close()
        }
      }),
  )
})

describeUnless(NOT_ROOT, notInstalled("podman", "busybox", "runc", "python3"))("Podman", () => {
  test("a container sees the client's address", () =>
    withCluster({ nodes: ["busy", "empty"] }, async (cluster) => {
      const [busy, empty] = cluster.nodes as [TestNode, TestNode]
      preparePodman(busy.machine, "cni")
      busy.ovl("network create red --subnet 10.65.10.0/24")
      busy.ovl("install podman")
      busy.machine.run("podman run -d --name web --network red box sleep 600")
      try {
        await serveIn(busy, busy.endpoint("web").netns!, "web")
        busy.ovl(CREATE)
        expect(ask({ machine: cluster.outside, source: OUTSIDE }, empty.address, 8080)).toBe(`web ${OUTSIDE} 1`)
      } finally {
        busy.machine.run("podman rm -f -t 0 web")
      }
    }))
})
