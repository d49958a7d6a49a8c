/** `make test SUITE=containers`: the current Compose applies an edit of a project's network, or fails and names the setting. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import { bareIp } from "../../../src/model/addresses/ip.ts"
import type { DockerHost } from "../../support/docker-host.ts"
import { DOCKER_TEST_MS, type DockerLab, startDockerLab } from "../../support/docker-lab.ts"
import { ROOT } from "../../support/environment.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(DOCKER_TEST_MS)
const COMPOSE = join(ROOT, ".cache/conda-containers/bin/docker-compose")

const subnet = "10.70.0.0/24"
const ipam = (...config: object[]) => ({ ipam: { driver: "ovl", config } })
/** The setting, the file's network with it, and what `docker network inspect` then shows on the other host. */
const EDITS: [string, object, object][] = [
  ["internal", { ...ipam({ subnet }), internal: true }, { Internal: true }],
  ["subnet", ipam({ subnet: "10.71.0.0/24" }), { IPAM: { Config: [{ Subnet: "10.71.0.0/24" }] } }],
  ["gateway", ipam({ subnet, gateway: "10.70.0.9" }), { IPAM: { Config: [{ Gateway: "10.70.0.9" }] } }],
  ["ip_range", ipam({ subnet, ip_range: "10.70.0.64/26" }), { IPAM: { Config: [{ IPRange: "10.70.0.64/26" }] } }],
  ["enable_ipv6", { ...ipam({ subnet }, { subnet: "fd00:70::/64" }), enable_ipv6: true }, { EnableIPv6: true }],
  ["driver_opts mtu", { ...ipam({ subnet }), driver_opts: { mtu: "1300" } }, { Options: { mtu: "1300" } }],
  ["labels team", { ...ipam({ subnet }), labels: { team: "a" } }, { Labels: { team: "a" } }],
]

describeAsRoot("an edited network of Compose", () => {
  let lab: DockerLab
  beforeAll(async () => {
    lab = await startDockerLab()
  })
  afterAll(() => lab?.close())

  function compose({ node }: DockerHost, name: string, network: object, line: string) {
    const file = join(lab.cluster.scratch, "compose.json")
    const service = { image: "busybox", command: "sleep 600", stop_signal: "KILL" }
    const networks = { default: { driver: "ovl", ...network } }
    writeFileSync(file, JSON.stringify({ name, services: { web: service, db: service }, networks }))
    return node.machine.try(`${COMPOSE} -f ${file} ${line}`, { timeoutMs: DOCKER_TEST_MS })
  }

  function succeeds(...call: Parameters<typeof compose>): void {
    const { status, stderr } = compose(...call)
    expect(status, stderr).toBe(0)
  }

  /** Resolves when the second host has the cluster's present network. */
  async function mirrored(name: string): Promise<object> {
    const show = () => lab.two.get<{ IPAM: { Options: Record<string, string> } }>(`/networks/${name}`)
    const isPresent = () => lab.one.node.try(`network inspect ${show()?.IPAM.Options["ovl.network"]}`).status === 0
    await until(isPresent, `${name} is on the second host`)
    return show()!
  }

  test("takes effect while one host uses it", async () => {
    succeeds(lab.one, "alone", ipam({ subnet }), "up -d web")
    for (const [, network, shown] of EDITS) {
      succeeds(lab.one, "alone", network, "up -d web")
      expect(await mirrored("alone_default")).toMatchObject(shown)
    }
    succeeds(lab.one, "alone", {}, "down")
  })

  test("takes effect without an ipam section", async () => {
    for (const internal of [false, true]) {
      succeeds(lab.one, "bare", { internal }, "up -d web")
      expect(await mirrored("bare_default")).toMatchObject({ Internal: internal })
    }
  })

  test("fails with the setting's name while another host uses it, until that host has the edit too", async () => {
    const { one, two } = lab
    succeeds(one, "both", ipam({ subnet }), "up -d web")
    await mirrored("both_default")
    succeeds(two, "both", ipam({ subnet }), "up -d db")
    for (const [setting, network] of EDITS)
      expect(compose(one, "both", network, "up -d web")).toMatchObject({
        status: 1,
        stderr: expect.stringContaining(`${setting} is `),
      })
    const [, edited] = EDITS.at(-1)!
    succeeds(two, "both", edited, "up -d db")
    succeeds(one, "both", edited, "up -d web")
    expect(one.node.network("both_default").labels).toMatchObject({ team: "a" })
    const { ip } = await one.endpoint("both-db-1")
    expect(one.pings("both-web-1", bareIp(ip!))).toBe(true)
  })
})
