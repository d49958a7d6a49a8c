/** The key `routes` of a lab's network: `lab up` follows its edits, and `lab verify` notices what differs. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { writeFileSync } from "node:fs"
import { done, LabCommands } from "../../netns/lab-commands.ts"
import { TestHost } from "../../support/host.ts"
import { describeAsRoot } from "../../support/needs.ts"

setDefaultTimeout(180_000)

const FILE = "/var/lib/lab.yaml"
const LAB = `
name: routed
nodes: {n1: {}, n2: {}}
networks:
  red:
    subnet: 10.1.0.0/24
    routes:
      - {to: default, via: gw, from: app}
  blue:
    subnet: 10.2.0.0/24
    routes:
      - {to: 10.1.0.0/24, via: gw}
workloads:
  app: {node: n1, network: red}
  other: {node: n1, network: red}
  db: {node: n2, network: blue, ip: 10.2.0.9}
  gw: {node: n2, networks: [red, blue], sysctls: {net.ipv4.ip_forward: 1}}
expect:
  - app reaches 10.2.0.9
  - other does not reach 10.2.0.9
`

describeAsRoot("a lab with routes", () => {
  let machine: LabCommands
  beforeAll(async () => {
    machine = new LabCommands(await TestHost.start("machine"))
  })
  afterAll(() => machine.host.close())

  const lab = (command: string, text: string, ...options: string[]) => {
    writeFileSync(machine.host.file(FILE), text)
    return machine.ovl("lab", command, FILE, ...options)
  }
  const stepsFor = async (text: string) =>
    (await lab("up", text, "--dry-run")).stdout.split("\n").flatMap((line) => line.split(" -- ")[1] ?? [])

  test("validate counts the routes, and names an unknown node", async () => {
    expect((await lab("validate", LAB)).stdout).toContain("2 networks, 2 routes, 4 workloads")
    const wrong = await lab("validate", LAB.replace("via: gw,", "node: [n1, n3],"))
    expect([wrong.status, wrong.stderr]).toEqual([2, expect.stringMatching(/lab.yaml:8:.*n3/)])
  })

  test("passes all checks, and a second run has nothing to do", async () => {
    expect(await stepsFor(LAB)).toContain("ovl route add red --to default --via gw --from app")
    expect(done(await lab("up", LAB))).toBe("done")
    expect([await machine.failures(), await stepsFor(LAB)]).toEqual([[], []])
  })

  test("a missing route fails, and up adds it", async () => {
    expect(done(await machine.on("n1", "ovl route rm $(ovl route ls blue -q)"))).toBe("done")
    expect((await machine.failures()).join("\n")).toContain("it is missing")
    expect(await stepsFor(LAB)).toEqual(["ovl route add blue --to 10.1.0.0/24 --via gw"])
    expect(done(await lab("up", LAB))).toBe("done")
  })

  test("records and zones follow the file, and a missing one fails", async () => {
    const withTarget = (to: string) =>
      LAB.replace("  blue:", `    names: {"*.lan": {to: ${to}}, home: {forward: 10.2.0.9}}\n  blue:`)
    expect(done(await lab("up", withTarget("gw")))).toBe("done")
    expect(await stepsFor(withTarget("app"))).toEqual(["ovl name rm red '*.lan'", "ovl name add red '*.lan' --to app"])
    expect(done(await machine.on("n1", "ovl name rm red home"))).toBe("done")
    expect(await machine.failures()).toEqual([expect.stringContaining("the name home")])
    expect(done(await lab("up", LAB))).toBe("done")
    expect((await machine.on("n1", "ovl name ls -q")).stdout).toBe("")
  })

  test("on a closed network, net:outside allows neither a member nor a private address", async () => {
    const closed = LAB.replace("  blue:", "    closed: true\n    rules: [{from: app, to: net:outside}]\n  blue:")
    expect(done(await lab("up", closed.replace("app reaches", "app does not reach")))).toBe("done")
    expect(await machine.failures()).toEqual([])
  })

  test("a route by a node passes all checks, follows an edit of its node, and goes with a replaced network", async () => {
    const byNode = (node: string) =>
      LAB.replace("via: gw,", `node: ${node},`).replace("app reaches 10.2.0.9", "app reaches outside")
    const replaced = byNode("n1").replace("  blue:", "    mtu: 1300\n  blue:")
    const withNewWorkload = replaced.replace("  db:", "  late: {node: n2, network: red}\n  db:")
    for (const text of [byNode("n2"), byNode("n1"), replaced, withNewWorkload]) {
      expect(done(await lab("up", text))).toBe("done")
      expect([await machine.failures(), await stepsFor(text)]).toEqual([[], []])
    }
  })

  test("an edit replaces and removes the file's routes, and leaves one that was added by hand", async () => {
    expect(done(await lab("up", LAB))).toBe("done")
    expect(done(await machine.on("n1", "ovl route add red --to 172.30.0.0/16 --via gw"))).toBe("done")
    const edited = LAB.replace("via: gw,", "via: gone,").replace("routes:\n      - {to: 10.1.0.0/24, via: gw}", "")
    expect(done(await lab("up", edited))).toBe("done")
    const routes = JSON.parse((await machine.on("n1", "ovl route ls --json")).stdout)
    expect(routes).toMatchObject([{ to: "172.30.0.0/16" }, { to: "default", via: "gone" }])
    const failures = (await machine.failures()).join("\n")
    expect(failures).toContain("it is down: no workload gone runs on the network")
    expect(failures).toContain("app lacks 0.0.0.0/0")
  })
})
