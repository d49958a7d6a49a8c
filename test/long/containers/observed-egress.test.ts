/** `make test SUITE=containers`: what `status` and `trace` say of the egress of Docker's containers, and of DOCKER-USER. */
import { afterEach, expect, setDefaultTimeout, test } from "bun:test"
import { OUTSIDE, type TestNode } from "../../support/cluster.ts"
import { DockerGateway } from "../../support/docker-gateway.ts"
import { whyNoDocker, whyNoDockerIptables } from "../../support/docker-host.ts"
import { DOCKER_TEST_MS } from "../../support/docker-lab.ts"
import { useLegacyIptables } from "../../support/firewalls.ts"
import { describeUnless, notInstalled, testUnless } from "../../support/needs.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(DOCKER_TEST_MS)

const testWithIptables = testUnless(whyNoDockerIptables())
const MISSING_NAT = expect.stringContaining("Docker's source NAT is missing")
const BACK_ENDS: [string, (node: TestNode) => void][] = [
  ["iptables-nft", () => {}],
  ["iptables-legacy", ({ machine }) => useLegacyIptables(machine)],
]

describeUnless(whyNoDocker(), notInstalled("python3", "nft"))("a host with one container", () => {
  let lab: DockerGateway
  afterEach(() => lab?.close())

  async function start({ network = "", flags = "", prepare = (_node: TestNode) => {} } = {}): Promise<void> {
    lab = await DockerGateway.start(flags, prepare)
    await lab.createNetwork("shop", `--subnet 10.65.1.0/24 ${network}`.trim())
    lab.docker.run("web", "--network shop --restart always")
    await lab.listen(lab.outside, OUTSIDE, 80)
    const isProbed = () => ![undefined, "not probed yet"].includes(lab.egressOfContainers()?.detail)
    await until(isProbed, "a probe has run")
  }

  async function problem(code: string) {
    const find = () => lab.node.status().problems.find((each) => each.code === code)
    await until(() => find() !== undefined, `status has ${code}`)
    return find()!
  }

  const untilNo = (code: string) => until(() => lab.problems(code).length === 0, `status has no ${code}`)

  test("another node answers the probe from a container's interface", async () => {
    await start()
    const other = await lab.cluster.addNode("n2")
    await other.join(lab.node)
    lab.node.machine.run("nft add table inet another")
    await until(() => lab.egressOfContainers()?.state === "working", "egress is observed as working")
    expect(lab.egressOfContainers()?.detail).toBe("node n2 has answered a probe from a workload's interface")
  })

  test("the observation ends with the last container, and ovl's table with it", async () => {
    await start()
    lab.docker.docker("rm -f web")
    await until(() => lab.egressOfContainers() === undefined, "the observation has ended")
    await until(() => lab.node.machine.try("nft list table inet ovl").status !== 0, "the table is gone")
    expect(lab.node.status().health).toBe("ok")
  })

  for (const [backEnd, prepare] of BACK_ENDS)
    testWithIptables(`with ${backEnd}, a flush that leaves the policy DROP is named`, async () => {
      await start({ prepare })
      lab.node.machine.sh("iptables -P FORWARD DROP; iptables -F")
      expect(await problem("egress_failing")).toMatchObject({
        message: expect.stringMatching(/^IPv4 egress of Docker's containers: .*the policy of chain FORWARD/),
        hint: "systemctl restart docker",
      })
      await lab.restartDocker("web")
      await untilNo("egress_failing")
      expect(lab.exchange("web", OUTSIDE, 80).result).toBe("answered")
    })

  test("another program's table that drops is named by status and trace, and the hint mends it", async () => {
    await start()
    lab.node.machine.sh(
      "nft add table inet strict; nft add chain inet strict out '{ type filter hook forward priority 0; policy drop; }'",
    )
    const { message, hint } = await problem("egress_failing")
    const cause = expect.stringContaining("the policy of chain out in table inet strict drops")
    expect({ message, hop: lab.trace("web", OUTSIDE).hops.at(-1) }).toMatchObject({
      message: cause,
      hop: { at: "firewall", detail: cause },
    })
    lab.node.machine.sh(hint)
    await untilNo("egress_failing")
    expect(lab.exchange("web", OUTSIDE, 80).result).toBe("answered")
  })

  test.each(["net.ipv4.ip_forward", "net.ipv4.conf.eth0.forwarding"])(
    "status and trace name %s=0, and the hint mends it",
    async (key) => {
      await start()
      lab.node.machine.run(`sysctl ${key}=0`)
      const { hint } = await problem("egress_failing")
      const remedy = `sysctl -w ${key}=1`
      expect({ hint, ofTrace: lab.trace("web", OUTSIDE).hops.at(-1)?.hint }).toEqual({ hint: remedy, ofTrace: remedy })
      lab.node.machine.sh(hint)
      await untilNo("egress_failing")
      expect(lab.exchange("web", OUTSIDE, 80).result).toBe("answered")
    },
  )

  testWithIptables("a drop in DOCKER-USER may be meant, and is only a warning", async () => {
    await start()
    lab.node.machine.run("iptables -I DOCKER-USER -i docker_gwbridge -j DROP")
    const { hint } = await problem("probe_dropped")
    expect({ hint, health: lab.node.status().health }).toEqual({ hint: "iptables -S DOCKER-USER", health: "ok" })
  })

  test("with closed egress, the probes pass and are no flows, and a flush is found", async () => {
    await start({ network: "--closed-egress" })
    expect({ detail: lab.egressOfContainers()?.detail, flows: lab.node.ovl("flows shop --egress --json") }).toEqual({
      detail: "all workloads have closed egress, so no probe leaves this host",
      flows: expect.not.stringContaining("198.51.100.111"),
    })
    lab.node.machine.run("nft flush ruleset")
    expect((await problem("egress_failing")).message).toEqual(MISSING_NAT)
  })

  test("a flush while the daemon is down is a warning, and an error once connections fail", async () => {
    await start()
    await lab.node.stop()
    lab.node.machine.run("nft flush ruleset")
    await lab.node.resume()
    expect((await problem("probe_dropped")).message).toEqual(MISSING_NAT)
    const failsAndIsError = () =>
      lab.exchange("web", OUTSIDE, 80).result === "dropped" && lab.problems("egress_failing").length > 0
    await until(failsAndIsError, "status has an error", 45_000)
    expect(lab.problems("egress_failing")).toEqual([MISSING_NAT])
  })

  test("a host whose containers are routed without NAT is healthy while they are answered", async () => {
    await start({ flags: "--iptables=false", prepare: ({ machine }) => machine.run("sysctl net.ipv4.ip_forward=1") })
    lab.outside.run(`ip route add ${lab.gatewayAddressOf("web")} via ${lab.node.address}`)
    const isAnsweredAndWorking = () =>
      lab.exchange("web", OUTSIDE, 80).result === "answered" && lab.egressOfContainers()?.state === "working"
    await until(isAnsweredAndWorking, "egress is observed as working", 45_000)
    expect({ health: lab.node.status().health, trace: lab.trace("web", OUTSIDE).ok }).toEqual({
      health: "ok",
      trace: true,
    })
  })
})
