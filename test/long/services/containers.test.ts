/** `make test SUITE=services`: the labels and the health of Docker's containers, and the Compose file of the docs. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { existsSync, readFileSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { type DockerHost, PAGE, whyNoDocker } from "../../support/docker-host.ts"
import { DOCKER_TEST_MS, type DockerLab, startDockerLab } from "../../support/docker-lab.ts"
import { ROOT } from "../../support/environment.ts"
import { describeUnless, testUnless } from "../../support/needs.ts"
import { healthBecomes, healthOf, serviceOf, warningsOf } from "../../support/service-health.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(DOCKER_TEST_MS)
const COMPOSE = join(ROOT, ".cache/conda-containers/bin/docker-compose")
const NO_COMPOSE = existsSync(COMPOSE) ? null : "needs the Compose that make test SUITE=containers installs"
/** Passes while the container has /true, and is starting until then. */
const HEALTHCHECK = "--health-cmd=/true --health-interval 200ms --health-retries 1 --health-start-period 1h"

describeUnless(whyNoDocker())("services of Docker's containers", () => {
  let lab: DockerLab
  let one: DockerHost
  let two: DockerHost
  beforeAll(async () => {
    lab = await startDockerLab()
    ;({ one, two } = lab)
    one.node.ovl("network create red --subnet 10.65.10.0/24")
    for (const host of [one, two]) await host.hasNetwork("red")
  })
  afterAll(() => lab?.close())

  const labelsOf = (name: string) => one.node.endpoint(name).labels

  test("a new selector has the running containers when service create returns", async () => {
    one.run("aa", "--network red --label tier=web --label private=1")
    two.run("bb", "--network red --label tier=web --label traefik.enable=true")
    two.run("cc", "--network none --label tier=web")
    two.node.ovl("attach --network red --container cc --label given=1")
    expect((await one.endpoint("aa")).labels).toBeUndefined()
    expect((await two.endpoint("bb")).labels).toEqual({ "traefik.enable": "true" })
    one.node.ovl("service create web --network red --port 80 --check none --select label:tier=web")
    expect(healthOf(one.node, "web")).toBe("aa passing, bb passing, cc passing")
    expect(["aa", "cc"].map(labelsOf)).toEqual([{ tier: "web" }, { tier: "web", given: "1" }])
  })

  test("a switch to another label keeps the labels of the former members until they have left", async () => {
    one.node.ovl("service update web --select label:private=1")
    expect(healthOf(one.node, "web")).toBe("aa passing")
    one.node.ovl("service update web --select label:tier=web")
    expect(labelsOf("aa")).toEqual({ tier: "web", private: "1" })
  })

  test("an attached container that is created again brings its own labels, and those of attach stay", async () => {
    two.docker("rm -f cc")
    two.run("cc", "--network none --label ovl.tags=new")
    await healthBecomes(one.node, "web", "aa passing, bb passing")
    expect(labelsOf("cc")).toEqual({ "ovl.tags": "new", given: "1" })
  })

  test.each(["red", "none"])("with --network %s, a container passes only while it is healthy", async (network) => {
    const name = `slow-${network}`
    const passes = () => one.node.ovl("events").split(`member ${name} of service ${name} is passing`).length - 1
    const outputBecomes = (output: string) =>
      until(() => serviceOf(one.node, name)!.members[0]?.output === output, `${name}: ${output}`)
    one.node.ovl(`service create ${name} --network red --port 80 --check none`)
    two.run(name, `--network ${network} ${HEALTHCHECK}`)
    if (network === "none") two.node.ovl(`attach --network red --container ${name}`)
    for (const before of [0, 1]) {
      await outputBecomes("the container is starting")
      await two.endpoint(name)
      await until(() => one.node.endpoint(name).state === "up", "it is attached")
      expect([healthOf(one.node, name), passes()]).toEqual([`${name} critical`, before])
      two.inside(name, "ln -s /bin/busybox /true")
      await until(
        () => passes() === before + 1,
        () => `it passes: ${one.node.ovl("events")} ${JSON.stringify(serviceOf(one.node, name))}`,
      )
      two.inside(name, "rm /true")
      await outputBecomes("the container is unhealthy")
      two.docker(`restart ${name}`)
    }
    two.docker(`rm -f ${name}`)
  })

  test.each(["red", "none"])("with --network %s, a container is critical while it is paused", async (network) => {
    const name = `paused-${network}`
    one.node.ovl(`service create ${name} --network red --port 80 --check none`)
    two.run(name, `--network ${network}`)
    if (network === "none") two.node.ovl(`attach --network red --container ${name}`)
    await healthBecomes(one.node, name, `${name} passing`)
    two.docker(`pause ${name}`)
    await healthBecomes(one.node, name, `${name} critical`)
    await two.node.resume()
    const isReported = () => warningsOf(two.node, "service_member_stalled").join().includes("the container is paused")
    await until(isReported, "a new daemon reports the pause")
    two.docker(`unpause ${name}`)
    await healthBecomes(one.node, name, `${name} passing`)
    two.docker(`rm -f ${name}`)
  })

  test("labels that are too long or wrong fail no start, and are warnings also after a restart", async () => {
    two.run("odd", `--network red --label traefik.rule=${"x".repeat(2_000)} --label ovl.service.port=0`)
    const warnings = () => ["labels_omitted", "service_labels_ignored"].flatMap((code) => warningsOf(two.node, code))
    await until(() => warnings().length === 2, "both are reported")
    await two.node.resume()
    await until(() => warnings().length === 2, "both are reported again")
    expect(warnings().join()).toMatch(/odd: 1 of .*traefik.rule.*odd are not applied: port 0/)
    two.docker("rm -f odd")
    await until(() => warnings().length === 0, "both are gone")
  })

  test.each(["red", "none"])("with --network %s, only a container's own labels define a service", async (network) => {
    const name = `own-${network}`
    two.node.machine.sh(
      "docker export bb | docker import -c 'LABEL ovl.service.name=db ovl.service.publish=81:80' - db",
    )
    const labels = "--label ovl.service.port=80 --label ovl.service.vip=10.65.10.99 --label ovl.service.check=none"
    two.docker(`run -d --name ${name} --network ${network} ${labels} db sleep 3600`)
    if (network === "none") two.node.ovl(`attach --network red --container ${name}`)
    await healthBecomes(one.node, name, `${name} passing`)
    expect(serviceOf(one.node, name)).toMatchObject({ vip: "10.65.10.99", publish: [] })
    await until(() => warningsOf(two.node, "labels_omitted").length === 1, "the image's labels are a warning")
    if (network === "none") two.node.ovl(`detach ${name}`)
    two.docker(`rm -f ${name}`)
    await healthBecomes(one.node, name, undefined)
  })

  testUnless(NO_COMPOSE)("Compose creates, updates and removes a service on two hosts", async () => {
    const page = readFileSync(join(ROOT, "docs/integrations/containers.md"), "utf8")
    const text = /```yaml\n(.*?)```/s.exec(page)![1]!.replace("    deploy:", "    stop_signal: KILL\n    deploy:")
    const file = join(lab.cluster.scratch, "compose.yaml")
    const compose = ({ node }: DockerHost, line: string) =>
      node.machine.run(`${COMPOSE} -f ${file} ${line}`, { timeoutMs: DOCKER_TEST_MS })
    const passing = () => serviceOf(one.node, "web")?.members.filter(({ health }) => health === "passing").length
    const updates = () => one.node.ovl("events").match(/service web .* updated/g)?.length ?? 0
    const earlierUpdates = updates()
    one.node.ovl("service rm web")
    writeFileSync(file, text)
    compose(one, "up -d")
    await two.hasNetwork("shop_default")
    compose(two, "up -d")
    compose(two, "run -d web")
    await until(() => passing() === 4, "the replicas of both hosts pass")
    const { id, vip } = serviceOf(one.node, "web")!
    expect(two.resolves("shop-web-1", "web")).toEqual([vip])
    for (let count = 0; count < 4; count++) expect(two.inside("shop-web-1", "wget -qO- web").stdout).toBe(PAGE)
    writeFileSync(file, `${text}      ovl.service.interval: 1s\n`)
    compose(two, "up -d")
    await until(() => passing() === 4 && serviceOf(one.node, "web")!.intervalMs === 1_000, "the new labels count")
    expect(serviceOf(one.node, "web")).toMatchObject({ id, vip, fromLabels: true, members: { length: 4 } })
    expect(updates() - earlierUpdates).toBe(1)
    compose(one, "down")
    compose(two, "down --remove-orphans")
    await until(() => one.node.try("network inspect shop_default").status !== 0, "the network is gone")
    expect(serviceOf(one.node, "web")).toBeUndefined()
  })
})
