/** `make test SUITE=rules`: Docker's containers on a closed network. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { type DockerHost, whyNoDocker } from "../../support/docker-host.ts"
import { DOCKER_TEST_MS, type DockerLab, startDockerLab } from "../../support/docker-lab.ts"
import { flowsOf } from "../../support/flows.ts"
import { describeUnless } from "../../support/needs.ts"
import { warningsOf } from "../../support/service-health.ts"
import { ServicePeer } from "../../support/service-peer.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(DOCKER_TEST_MS)
const DB = "10.65.10.100"

describeUnless(whyNoDocker())("Docker's containers on a closed network", () => {
  let lab: DockerLab
  let one: DockerHost
  let two: DockerHost
  beforeAll(async () => {
    lab = await startDockerLab()
    ;({ one, two } = lab)
    one.node.ovl("network create red --subnet 10.65.10.0/24 --closed")
    for (const host of [one, two]) await host.hasNetwork("red")
    one.run("db", `--network red --ip ${DB}`)
    await one.endpoint("db")
  })
  afterAll(() => lab?.close())

  const reaches = (name: string, seconds: number) => two.succeeds(`exec ${name} ping -c1 -W${seconds} ${DB}`)

  test("a rule by label holds for running containers when it is added, and for new ones", async () => {
    two.run("early", "--network red --label role=app")
    two.run("followed", "--network none --label role=app")
    two.node.ovl("attach --network red --container followed")
    await two.endpoint("early")
    expect(reaches("early", 1)).toBe(false)
    one.node.ovl("rule add red --from label:role=app --to db --port icmp")
    expect([reaches("early", 5), reaches("followed", 5)]).toEqual([true, true])
    two.run("late", "--network red --label role=app")
    await until(() => reaches("late", 1))
  })

  test("a container's first connection is not listed as refused, and by name its first packet passes", async () => {
    await ServicePeer.run(one.node, "api", "--network red --ip 10.65.10.101")
    one.node.ovl("rule add red --from job --to api --port 8080 --port icmp")
    const start = (name: string, command: string) =>
      two.succeeds(`run --name ${name} --network red --network-alias job busybox busybox ${command}`)
    const passed = [
      start("by-name", "ping -c1 -W5 api"),
      start("by-address", "nc -w5 10.65.10.101 8080 -e busybox true"),
      start("forbidden", "nc -w1 10.65.10.101 22 -e busybox true"),
    ]
    const listed = () => flowsOf(one.node, "red").lines.filter((line) => line.includes(" api "))
    await until(() => listed().some((line) => line.startsWith("forbidden")), "the refusal is listed")
    expect(listed()).toEqual([
      "by-address api 8080/tcp allowed 1",
      "by-name api icmp allowed 1",
      "forbidden api 22/tcp refused 1",
    ])
    expect(passed).toEqual([true, true, false])
  })

  test("a label of the image allows nothing, and that is a warning", async () => {
    two.docker("commit early labelled")
    two.docker("run -d --stop-signal KILL --name inherits --network red labelled sleep 3600")
    await until(() => warningsOf(two.node, "labels_omitted").length > 0)
    expect(reaches("inherits", 1)).toBe(false)
  })
})
