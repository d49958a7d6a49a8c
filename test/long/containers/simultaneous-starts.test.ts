/** `make test SUITE=containers`: containers that start together, with an engine that does not name them to ovl. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { DOCKER_TEST_MS, type DockerLab, startDockerLab } from "../../support/docker-lab.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(DOCKER_TEST_MS)
const NAMES = ["web", "db", "cache", "queue"]

describeAsRoot("containers that start together", () => {
  let lab: DockerLab
  beforeAll(async () => {
    lab = await startDockerLab()
  })
  afterAll(() => lab?.close())

  test("all run without a server, on the addresses that were reserved", async () => {
    const { one, two } = lab
    one.node.ovl("network create red --subnet 10.65.10.0/24")
    one.node.ovl("run -d --network red --name peer")
    await two.hasNetwork("red")
    for (const name of NAMES) two.run(name, "--network red")
    await until(() => two.node.ovl("metrics").split("\n").includes("ovl_reservations 4"), "all are reserved")
    const addresses = () => two.docker(`inspect -f {{.NetworkSettings.Networks.red.IPAddress}} ${NAMES.join(" ")}`)
    const before = addresses()
    await one.node.stop("SIGKILL")
    two.docker(`stop ${NAMES.join(" ")}`)
    const starts = NAMES.map((name) => `docker start ${name} &`)
    two.node.machine.sh(`${starts.join(" ")} wait`, { timeoutMs: DOCKER_TEST_MS })
    expect(addresses().split("\n").sort()).toEqual(before.split("\n").sort())
  })
})
