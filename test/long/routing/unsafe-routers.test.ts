/** No workload routes between a secure and a plain network, or between overlapping subnets, in whatever order it comes about. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import type { RouteView } from "../../../src/model/routing/route.ts"
import { OUTSIDE, TestCluster, type TestNode } from "../../support/cluster.ts"
import { DockerHost, whyNoDocker } from "../../support/docker-host.ts"
import { DOCKER_TEST_MS } from "../../support/docker-lab.ts"
import { describeAsRoot, testUnless } from "../../support/needs.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(DOCKER_TEST_MS)

const CONFLICTS = [
  ["vault", "the secure network vault and the unencrypted network red"],
  ["twin", "the networks red and twin, whose subnets overlap"],
]

describeAsRoot("the router of a route", () => {
  let cluster: TestCluster
  let one: TestNode
  let two: TestNode

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"] })
    ;[one, two] = cluster.nodes as [TestNode, TestNode]
    one.ovl("network create red --subnet 10.65.10.0/24")
    one.ovl("network create twin --subnet 10.65.10.128/25")
    one.ovl("network create vault --subnet 10.65.20.0/24 --secure")
    one.ovl("network create blue --subnet 10.65.30.0/24")
    one.ovl("run -d --network red --name app")
    one.ovl("route add red --to default --via gw")
  })
  afterAll(() => cluster.close())

  test.each(CONFLICTS)("is not started on, connected to, or attached to %s", (other, between) => {
    const expectRefused = (line: string, input?: string) =>
      expect(two.try(line, { input })).toMatchObject({
        status: 4,
        stderr: expect.stringContaining(`cannot route between ${between}`),
      })
    expectRefused(`run -d --name gw --network red,${other}`)
    expectRefused(`run -d --name vpn --alias gw --network ${other},red`)
    two.ovl("run -d --name gw --network red")
    expectRefused(`network connect ${other} gw`)
    expectRefused(`attach --network ${other} --netns ovl-gw --name second`)
    two.ovl("network connect blue gw")
    two.ovl("rm --force gw")
    two.ovl(`run -d --name gw --network ${other}`)
    expectRefused("network connect red gw")
    two.ovl(`run -d --name both --network red,${other}`)
    expectRefused("route add red --to 192.168.7.0/24 --via both")
    expectRefused("apply - --adopt", "{name: home, networks: {red: {routes: [{to: default, via: both}]}}}")
    two.ovl("rm --force gw both")
    expect(two.ovl("endpoint ls -q").split("\n")).toHaveLength(1)
  })

  test("between two closed networks, names do not cross, and each needs a rule with the far address", () => {
    for (const [name, subnet] of [
      ["west", "10.66.1.0/24"],
      ["east", "10.66.2.0/24"],
    ])
      one.ovl(`network create ${name} --subnet ${subnet} --closed --internal`)
    one.ovl("run -d --network west --name pc --ip 10.66.1.9")
    two.ovl("run -d --network east --name db --ip 10.66.2.9")
    two.ovl("run -d --network west,east --name link --sysctl net.ipv4.ip_forward=1")
    one.ovl("route add west --to 10.66.2.0/24 --via link")
    one.ovl("route add east --to 10.66.1.0/24 --via link")
    const reaches = (to = "10.66.2.9") => one.try(`exec pc ping -c1 -W2 ${to}`).status === 0
    one.ovl("rule add west --from pc --to db")
    one.ovl("rule add east --from pc --to db")
    expect(reaches()).toBe(false)
    one.ovl("rule add west --from pc --to 10.66.2.9")
    expect(reaches()).toBe(false)
    one.ovl("rule add east --from 10.66.1.9 --to db")
    expect([reaches(), reaches("db")]).toEqual([true, false])
    for (const name of ["west", "east"]) one.ovl(`network rm ${name} --force`)
  })

  testUnless(whyNoDocker())(
    "as a container, loses its routes while Docker has it on a secure network too",
    async () => {
      const host = new DockerHost(two)
      try {
        await host.start()
        host.importImage()
        for (const network of ["red", "vault"]) await host.hasNetwork(network)
        const isRouted = () => one.try(`exec app ip route get ${OUTSIDE}`).status === 0
        host.run("gw", "--network red")
        await until(isRouted, "the route is up")
        host.docker("network connect vault gw")
        await until(() => !isRouted(), "the packets are refused")
        expect(one.json<RouteView[]>("route ls")).toMatchObject([
          { state: "down", reason: expect.stringContaining("gw is between a secure") },
        ])
        expect(
          one
            .status()
            .problems.map(({ hint }) => hint)
            .join(),
        ).toContain("disconnect gw from the other network")
        host.docker("network disconnect vault gw")
        await until(isRouted, "the route is up again")
      } finally {
        await host.close()
      }
    },
  )
})
