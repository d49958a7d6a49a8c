/** A lab with tenants: rules, services, commands and faults under the same names, and changes of its file. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { writeFileSync } from "node:fs"
import { done, LabCommands } from "../../netns/lab-commands.ts"
import { TestHost } from "../../support/host.ts"
import { describeAsRoot } from "../../support/needs.ts"

setDefaultTimeout(180_000)

const FILE = "/var/lib/lab.yaml"
const objectsOf = (tenant: string) => ({
  networks: {
    [`red.${tenant}`]: {
      subnet: "10.0.0.0/24",
      closed: true,
      rules: [{ from: "app", to: "db" }],
      services: { store: { port: 80, select: "db", check: "none" } },
    },
    [`green.${tenant}`]: { subnet: "10.1.0.0/24" },
  },
  workloads: {
    [`db.${tenant}`]: { node: "a", networks: [`red.${tenant}`, `green.${tenant}`] },
    [`app.${tenant}`]: { node: "b", network: `red.${tenant}`, exec: `ip link set lo alias ${tenant}` },
  },
  expect: [`app.${tenant} reaches db.${tenant}`, `app.${tenant} reaches store`],
})

describeAsRoot("a lab with tenants", () => {
  let machine: LabCommands
  beforeAll(async () => {
    machine = new LabCommands(await TestHost.start("machine"))
  })
  afterAll(() => machine.host.close())

  function up(tenants: Record<string, object>, ...options: string[]) {
    const all = Object.keys(tenants).map(objectsOf)
    const merged = (key: "networks" | "workloads") => Object.assign({}, ...all.map((each) => each[key]))
    const objects = {
      networks: merged("networks"),
      workloads: merged("workloads"),
      expect: all.flatMap((each) => each.expect),
    }
    writeFileSync(machine.host.file(FILE), JSON.stringify({ name: "t", nodes: { a: {}, b: {} }, tenants, ...objects }))
    return machine.ovl("lab", "up", FILE, ...options)
  }

  test("passes all checks, and then matches its file", async () => {
    expect(done(await up({ acme: {}, globex: {} }))).toBe("done")
    expect(await machine.failures()).toEqual([])
    expect((await machine.on("b", "ovl exec --tenant globex app ip link show lo")).stdout).toContain("alias globex")
    expect((await up({ acme: {}, globex: {} }, "--dry-run")).stdout).toBe("")
  })

  test("a fault between two workloads concerns only their tenant", async () => {
    expect(done(await machine.ovl("lab", "link", "down", "app.acme", "db.acme"))).toBe("done")
    const ping = async (tenant: string) =>
      (await machine.on("b", `ovl exec --tenant ${tenant} app ping -c1 -W2 db`)).status
    expect([await ping("acme"), await ping("globex")]).toEqual([1, 0])
    expect(done(await machine.ovl("lab", "heal"))).toBe("done")
  })

  test("the commands of --dry-run remove a tenant and change a quota, as up does", async () => {
    const tenants = { acme: { "max-endpoints": 9 } }
    const { stdout } = await up(tenants, "--dry-run")
    const commands = stdout.match(/^ovl .*/gm)!.join("\n")
    expect(done(await machine.run(["sh", "-ec", commands]))).toBe("done")
    expect((await up(tenants, "--dry-run")).stdout).toBe("")
    expect(done(await up({ initech: {} }))).toBe("done")
    expect((await machine.on("a", "ovl tenant ls -q")).stdout).toBe("default\ninitech\n")
    expect(done(await machine.ovl("lab", "down"))).toBe("done")
  })
})
