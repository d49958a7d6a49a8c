/** `ovl status` and `ovl trace` follow the way by which Docker's containers leave the host. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { OUTSIDE, OUTSIDE_UNDERLAY } from "../support/cluster.ts"
import { DockerGateway } from "../support/docker-gateway.ts"
import { whyNoDocker, whyNoDockerIptables } from "../support/docker-host.ts"
import { DOCKER_TEST_MS } from "../support/docker-lab.ts"
import { describeUnless, notInstalled, testUnless } from "../support/needs.ts"
import { until } from "../support/wait.ts"

setDefaultTimeout(DOCKER_TEST_MS)

describeUnless(whyNoDocker(), notInstalled("python3", "nft"))("a host with one container", () => {
  let lab: DockerGateway

  beforeAll(async () => {
    lab = await DockerGateway.start("")
    await lab.createNetwork("shop", "--subnet 10.65.1.0/24")
    lab.docker.run("web", "--network shop --restart always")
    await lab.docker.endpoint("web")
    await lab.listen(lab.outside, OUTSIDE, 80)
  })
  afterAll(() => lab?.close())

  test("a trace to the outside shows Docker's bridge and its NAT", () => {
    const { ok, hops } = lab.trace("web", OUTSIDE)
    const outbound = hops.filter(({ direction }) => direction === "there")
    expect({ ok, places: outbound.map(({ at }) => at), nat: outbound.at(-2)?.detail }).toEqual({
      ok: true,
      places: ["eth1", expect.stringMatching(/^veth/), "docker_gwbridge", "firewall", "underlay"],
      nat: `NAT ${lab.gatewayAddressOf("web")} > ${OUTSIDE} becomes ${lab.node.address} > ${OUTSIDE}`,
    })
  })

  testUnless(whyNoDockerIptables())(
    "a ban in DOCKER-USER closes a service's port, ahead of ovl's jump or after it",
    async () => {
      const { machine } = lab.node
      machine.sh(`iptables -N banned; iptables -A banned -s ${OUTSIDE_UNDERLAY} -j DROP`)
      lab.node.ovl("service create web --network shop --port 80 --check none -p 8090:80")
      const server = await lab.listen("web", "0.0.0.0", 80)
      await lab.untilAnswered(lab.outside, 8090)
      const calls = ["1", "2"].map((position) => {
        machine.run(`iptables -I DOCKER-USER ${position} -j banned`)
        const call = lab.call(lab.outside, 8090)
        machine.run("iptables -D DOCKER-USER -j banned")
        return call
      })
      await lab.untilAnswered(lab.outside, 8090)
      server.signal("SIGKILL")
      lab.node.ovl("service rm web")
      expect(calls).toEqual(["dropped", "dropped"])
    },
  )

  test("after a flush, status and trace name Docker's NAT, and their hint mends it", async () => {
    await until(() => lab.egressOfContainers()?.detail.startsWith("this host forwards") ?? false, "a probe has passed")
    lab.node.machine.run("nft flush ruleset")
    await until(() => lab.node.status().health === "degraded", "the node is degraded")
    const missingNat = { hint: "systemctl restart docker" }
    const cause = expect.stringContaining("Docker's source NAT is missing")
    expect({
      problems: lab.node.status().problems.filter(({ level }) => level === "error"),
      brokenHop: lab.trace("web", OUTSIDE).hops.at(-1),
      connection: lab.exchange("web", OUTSIDE, 80).result,
    }).toMatchObject({
      problems: [{ ...missingNat, code: "egress_failing", message: cause }],
      brokenHop: { ...missingNat, at: "firewall", detail: cause },
      connection: "dropped",
    })

    await lab.restartDocker("web")
    expect(lab.exchange("web", OUTSIDE, 80).result).toBe("answered")
    await until(() => lab.node.status().health === "ok", "the node is healthy")
  })
})
