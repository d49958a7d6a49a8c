/** Containers and guests as members with routes, and routes on secure networks with one subnet. */
import { afterEach, beforeEach, expect, setDefaultTimeout, test } from "bun:test"
import { OUTSIDE, TestCluster, type TestNode } from "../../support/cluster.ts"
import { DockerHost, whyNoDocker } from "../../support/docker-host.ts"
import { DOCKER_TEST_MS } from "../../support/docker-lab.ts"
import { describeUnless, NOT_ROOT, notInstalled, testUnless } from "../../support/needs.ts"
import { preparePodman } from "../../support/podman-host.ts"
import { ask, type Client, serveIn } from "../../support/service-ports.ts"
import { TapGuest } from "../../support/tap-guest.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(DOCKER_TEST_MS)

const MASQUERADE = "table ip out { chain nat { type nat hook postrouting priority 100; oifname eth1 masquerade; }; }"
/** Prints the outside's answer to the first connection of a container. */
const FIRST_CONNECTION = ["busybox", "sh", "-c", `(echo; busybox sleep 1) | busybox nc ${OUTSIDE} 80`]

describeUnless(NOT_ROOT, notInstalled("python3", "nft"))("members with a route", () => {
  let cluster: TestCluster
  let one: TestNode
  let two: TestNode
  let outside: Client
  beforeEach(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"] })
    ;[one, two] = cluster.nodes as [TestNode, TestNode]
    outside = { machine: cluster.outside, source: OUTSIDE }
    await serveIn({ machine: cluster.outside } as TestNode, "/proc/1/ns/net", "outside")
    one.ovl("network create red --subnet 10.65.10.0/24")
    startRouter("red", "gw")
  })
  afterEach(() => cluster.close())

  function startRouter(network: string, name: string, node = two): void {
    node.ovl(`run -d --network ${network} --name ${name} --ip 10.65.10.254 --sysctl net.ipv4.ip_forward=1`)
    node.machine.run(["ip", "netns", "exec", `ovl-${name}`, "nft", MASQUERADE])
  }

  /** The node that the outside sees, or the error. */
  function leavesBy(netns: string, { machine } = one): string {
    const answer = ask({ machine, netns }, OUTSIDE, 80, { waitSeconds: 2 })
    return cluster.nodes.find(({ address }) => answer.includes(`${address} `))?.name ?? answer
  }

  for (const release of ["installed", "current"] as const)
    testUnless(whyNoDocker())(
      `Docker, ${release}: from the first packet, with published ports and further networks`,
      async () => {
        const host = new DockerHost(one, release)
        try {
          await host.start()
          host.importImage()
          await host.hasNetwork("red")
          host.run("web", "--network red -p 8080:80")
          const netns = () => host.docker("inspect -f {{.NetworkSettings.SandboxKey}} web")
          await host.endpoint("web")
          expect(leavesBy(netns())).toBe("n1")
          one.ovl("route add red --to default --via gw")
          expect(leavesBy(netns())).toBe("n2")
          for (let round = 0; round < 5; round++)
            expect(one.machine.run(["docker", "run", "--rm", "--network", "red", "busybox", ...FIRST_CONNECTION])).toBe(
              `outside ${two.address} 0\n`,
            )
          host.docker("network create plain")
          host.docker("network connect plain web")
          host.run("neighbour", "--network plain")
          expect([host.pings("web", "neighbour"), leavesBy(netns())]).toEqual([true, "n2"])
          host.docker("network disconnect plain web")
          host.docker("restart -t 0 web")
          await serveIn(one, netns(), "web")
          expect([ask(outside, one.address, 8080), leavesBy(netns())]).toEqual([`web ${OUTSIDE} 1`, "n2"])
          host.docker("network connect plain web")
          host.docker("network disconnect red web")
          await until(() => leavesBy(netns()) === "n1", "it has left the route with the network")
          expect(one.status()).toMatchObject({ health: "ok", kernel: { repairs: 0 } })
        } finally {
          await host.close()
        }
      },
    )

  testUnless(notInstalled("podman", "busybox", "runc"))(
    "Podman: from the first packet, with published ports",
    async () => {
      preparePodman(one.machine, "cni")
      one.ovl("install podman")
      one.ovl("route add red --to default --via gw")
      expect(one.machine.run(["podman", "run", "--rm", "--network", "red", "box", ...FIRST_CONNECTION])).toBe(
        `outside ${two.address} 0\n`,
      )
      one.machine.run("podman run -d --name web --network red -p 8080:80 -p 8080:80/udp box sleep 600")
      try {
        await serveIn(one, one.endpoint("web").netns!, "web")
        for (const protocol of ["tcp", "udp"] as const)
          expect(ask(outside, one.address, 8080, { protocol })).toBe(`web ${OUTSIDE} 1`)
      } finally {
        one.machine.run("podman rm -f -t 0 web")
      }
    },
  )

  testUnless(notInstalled("dhclient"))("a guest, with the lease that it has, and with published ports", async () => {
    one.machine.run("sysctl -qw net.ipv4.conf.all.rp_filter=1")
    one.ovl("attach --network red --tap vm1 --name db -p 8080:80 -p 8080:80/udp")
    const guest = await TapGuest.start(one.machine, { tap: "vm1", mac: one.endpoint("db").mac })
    await guest.lease(4)
    const netns = "/run/netns/in-vm1"
    await serveIn(one, netns, "db")
    expect(leavesBy(netns)).toBe("n1")
    const id = one.ovl("route add red --to default --via gw --from db")
    expect(leavesBy(netns)).toBe("n2")
    for (const protocol of ["tcp", "udp"] as const)
      expect(ask(outside, one.address, 8080, { protocol })).toBe(`db ${OUTSIDE} 1`)
    two.ovl("rm --force gw")
    await until(
      () => one.machine.run("ip -n ovl_tap-vm1 route show table 4790").startsWith("unreachable"),
      "it is down",
    )
    expect(leavesBy(netns)).toBe("timeout")
    one.ovl(`route rm ${id}`)
    expect(leavesBy(netns)).toBe("n1")
    expect(one.status()).toMatchObject({ health: "ok", kernel: { repairs: 0 } })
  })

  testUnless(notInstalled("wireguard-go"))(
    "a secure network with the same subnet and router address has its own route",
    () => {
      one.ovl("network create vault --subnet 10.65.10.0/24 --secure --closed")
      startRouter("vault", "gw2", one)
      two.ovl("run -d --network vault --name b")
      one.ovl("run -d --network red --name a")
      one.ovl("route add red --to default --via gw")
      one.ovl("route add vault --to default --via gw2")
      one.ovl(`rule add vault --from b --to ${OUTSIDE}`)
      expect([leavesBy("/run/netns/ovl-a"), leavesBy("/run/netns/ovl-b", two)]).toEqual(["n2", "n1"])
    },
  )

  test("a workload has its routes again after a reboot, before any server answers", async () => {
    two.ovl("run -d --network red --name a --restart always -- sleep 600")
    one.ovl("route add red --to default --via absent")
    await one.stop()
    await two.stop()
    await cluster.powerOff(two)
    await cluster.powerOn(two)
    await two.resume()
    await until(() => two.machine.try("ip netns exec ovl-a true").status === 0, "the workload is back")
    expect(two.machine.run("ip -n ovl-a route show default")).toContain("via 172.")
    expect(leavesBy("/run/netns/ovl-a", two)).toBe("EHOSTUNREACH")
  })
})
