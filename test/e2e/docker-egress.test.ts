/** Closed egress and rules from labels with a real Docker. `make test SUITE=containers` has restarts and other networks. */
import { afterAll, afterEach, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import type { RuleView } from "../../src/model/rules/rule.ts"
import { DockerEdge } from "../support/docker-edge.ts"
import { whyNoDocker } from "../support/docker-host.ts"
import { DOCKER_TEST_MS } from "../support/docker-lab.ts"
import { describeUnless } from "../support/needs.ts"
import { answering, API, NAS, OTHER, startServer, WATCHED } from "../support/outside.ts"
import { until } from "../support/wait.ts"

setDefaultTimeout(DOCKER_TEST_MS)
const BY_NAME = ["api.example.test:80"]
const API_LABELS = "-l ovl.rule.api.to=dns:api.example.test -l ovl.rule.api.port=80"

describeUnless(whyNoDocker())("the egress of Docker's containers", () => {
  let edge: DockerEdge
  beforeAll(async () => {
    edge = await DockerEdge.start()
    await startServer(edge.node)
    await edge.createNetwork("shut", "--closed-egress")
    await edge.createNetwork("open")
    edge.node.ovl("rule add shut --from app --to dns:api.example.test --port 80")
  })
  afterEach(async () => {
    if (!edge.node.daemon?.pid) await edge.node.resume()
    edge.engine.removeContainers()
  })
  afterAll(() => edge?.close())

  test("a closed container reaches only what its rule allows, from its first packet, and its neighbour everything", async () => {
    const refused = ["other.example.test:80", `${API}:443`, `${NAS}:80`, `${edge.node.address}:80`]
    await edge.runSender("app", "--network shut")
    expect(answering(edge.inside("app"), BY_NAME, refused)).toEqual(BY_NAME)
    expect(edge.outside.arrivals()).toBe(0)
    await edge.runSender("neighbour", "--network open")
    expect(answering(edge.inside("neighbour"), refused)).toEqual(refused)
    await until(() => edge.outside.arrivals() > 0)
  })

  test("without the daemon, neither Docker's resolver nor a second address is a way out", async () => {
    const { node, engine, outside } = edge
    await edge.runSender("app", "--network shut")
    const app = edge.inside("app")
    expect(answering(app, BY_NAME, ["secret-1.example.test:80"])).toEqual(BY_NAME)
    const [, subnet, device] = /default via (\S+)\.\d+ dev (\S+)/.exec(engine.inside("app", "ip route").stdout)!
    expect(engine.inside("app", `ip addr add ${subnet}.99/32 dev ${device}`).status).toBe(0)
    await node.stop("SIGKILL")
    // This ends the redirect's lease, as a few seconds without the daemon do.
    node.machine.run([...app.prefix!, "nft", "flush set ip ovl_dns lease"])
    const refused = ["secret-2.example.test:80", `${OTHER}:80`, `${subnet}.99>${OTHER}:80`]
    const whileDown = answering(app, [`${API}:80`], refused)
    await node.resume()
    const afterwards = answering(app, [`${API}:80`], refused)
    const leaked = outside.askedNames().filter((name) => name.includes("secret"))
    expect({ whileDown, afterwards, leaked }).toEqual({
      whileDown: [`${API}:80`],
      afterwards: [`${API}:80`],
      leaked: [],
    })
  })

  test("driver options close a network, labels are its rules, and both end with their containers", async () => {
    const { node, engine } = edge
    const rules = () => node.get<RuleView[]>("rules").filter(({ network }) => network === "shop")
    engine.docker("network create -d ovl --ipam-driver ovl -o closed -o closed-egress=true shop")
    engine.run("web", `--network shop ${API_LABELS}`)
    engine.run("job", "--network shop -l ovl.rule.api.to=dns:api.example.test -l ovl.rule.api.port=443")
    await until(() => rules().length === 2)
    const secure = ["api.example.test:443"]
    expect(node.network("shop")).toMatchObject({ closed: true, closedEgress: true, labelRules: true })
    expect(answering(edge.inside("web"), BY_NAME, secure)).toEqual(BY_NAME)
    expect(answering(edge.inside("job"), secure, BY_NAME)).toEqual(secure)
    expect(node.try(`rule rm ${rules()[0]!.id}`).stderr).toContain("defined by the labels of its clients")
    const file = node.ovl("export")
    expect(file).not.toContain("ovl.rule")
    const plan = node.ovl("apply - --prune --adopt --dry-run --json", { input: `name: all\n${file}` })
    expect(plan).not.toContain('"remove"')
    engine.docker("rm -f job")
    await until(() => rules().length === 1)
    engine.docker("rm -f web")
    engine.docker("network rm shop")
    await until(() => node.get<{ name: string }[]>("networks").every(({ name }) => name !== "shop"))
  })

  test("settings of `network update` pass to Docker's next network of that name, until `network rm`", async () => {
    const { node, engine } = edge
    const exists = () => node.get<{ name: string }[]>("networks").some(({ name }) => name === "blog")
    const create = async (options = "") => {
      engine.docker(`network create -d ovl --ipam-driver ovl ${options} blog`)
      await until(exists)
    }
    const remove = async () => {
      engine.docker("network rm blog")
      await until(() => !exists())
    }
    await create()
    node.ovl("network update blog --egress-flows --consul read --secure")
    await remove()
    await create("-o mtu=1300")
    expect(node.network("blog")).toMatchObject({ egressFlows: true, consul: "read", mtu: 1300 })
    await remove()
    const { status, stderr } = node.try("network rm --force blog")
    expect(stderr).toContain("may be created again unencrypted")
    const statuses = { first: status, second: node.try("network rm blog").status }
    await create()
    expect({ ...statuses, consul: node.network("blog").consul }).toEqual({ first: 0, second: 3, consul: undefined })
  })

  test("status names a port of Docker beside the label `publish-from`", async () => {
    const labels = ["port=80", "publish=8081:80", `publish-from=${API}`].map((each) => `-l ovl.service.${each}`)
    edge.engine.run("admin", `--network open -p 8082:81 -p 127.0.0.1:8083:82 ${labels.join(" ")}`)
    const found = () => edge.node.status().problems.find(({ code }) => code === "label_protects_nothing")
    await until(() => found() !== undefined)
    expect(found()!.message).toEndWith("of admin does not limit Docker's published 81/tcp")
  })

  test("labels count on an administrator's network only while it allows them", async () => {
    const { node, engine } = edge
    engine.docker("network create -d ovl --ipam-driver ovl --ipam-opt ovl.network=shut -o closed-egress alias")
    await edge.runSender("guest", `--network alias ${API_LABELS}`)
    expect(answering(edge.inside("guest"), [], BY_NAME)).toEqual([])
    expect(edge.problems("rule_labels_ignored")).toEqual([expect.stringContaining("network shut does not allow")])
    node.ovl("network update shut --label-rules")
    await until(() => node.get<RuleView[]>("rules").some(({ fromLabels }) => fromLabels))
    expect(answering(edge.inside("guest"), BY_NAME)).toEqual(BY_NAME)
    node.ovl("network update shut --no-label-rules")
    expect(answering(edge.inside("guest"), [], [`${API}:80`])).toEqual([])
  })

  test.each([
    ["network-alias", "front", "--network-alias front"],
    ["label", "label:role=front", "-l role=front"],
    ["service", "site", "-l ovl.service.name=site -l ovl.service.port=80"],
  ])(
    "a rule that selects a container by its %s allows its first lookup and its first call of Consul",
    async (way, from, options) => {
      const { node } = edge
      await edge.createNetwork(way, "--closed --closed-egress --consul read")
      for (const to of ["dns:api.example.test", "net:consul"]) node.ovl(`rule add ${way} --from ${from} --to ${to}`)
      const leader = `http://${node.network(way).subnets[0]!.gateway}:8500/v1/status/leader`
      const script = `busybox wget -qO- ${leader} & busybox nslookup -type=a api.example.test; wait`
      const outputOf = (more: string) =>
        node.machine.try(["sh", "-c", `docker run --rm --network ${way} ${more} busybox sh -c '${script}' 2>&1`]).stdout
      const answersIn = (output: string) => [":8300", API, "403", "NXDOMAIN"].filter((each) => output.includes(each))
      expect({ selected: answersIn(outputOf(options)), other: answersIn(outputOf("")) }).toEqual({
        selected: [":8300", API],
        other: ["403", "NXDOMAIN"],
      })
    },
  )

  // This test is the last, because Docker does not restore its own rules.
  test("a closed container reaches neither the outside nor its host between a flush and the repair", async () => {
    const { node, outside } = edge
    await edge.runSender("app", "--network shut")
    const app = edge.inside("app")
    const before = outside.arrivals()
    node.daemon!.signal("SIGSTOP")
    node.machine.run("nft flush ruleset")
    const answers = answering(app, [], [`${WATCHED}:7/udp`, `${node.address}:80`])
    const arrivals = outside.arrivals() - before
    node.daemon!.signal("SIGCONT")
    expect({ answers, arrivals }).toEqual({ answers: [], arrivals: 0 })
  })
})
