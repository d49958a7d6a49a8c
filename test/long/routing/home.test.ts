/** The hosts of sites that run no daemon, in labs/home.yaml. docs/tasks/phone.md runs as a test of the rest. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { writeFileSync } from "node:fs"
import SAMPLE from "../../../labs/home.yaml" with { type: "text" }
import { done, LabCommands } from "../../netns/lab-commands.ts"
import { TestHost } from "../../support/host.ts"
import { describeAsRoot } from "../../support/needs.ts"

setDefaultTimeout(180_000)

const FILE = "/var/lib/lab.yaml"

describeAsRoot("hosts without a daemon", () => {
  let machine: LabCommands
  let inventory: string[]
  beforeAll(async () => {
    machine = new LabCommands(await TestHost.start("machine"))
    writeFileSync(machine.host.file(FILE), "")
    inventory = await machine.inventory()
  })
  afterAll(() => machine.host.close())

  const lab = (command: string, text: string) => {
    writeFileSync(machine.host.file(FILE), text)
    return machine.ovl("lab", command, "-q", FILE)
  }

  test("their names and addresses are checked", async () => {
    const mistake = async (hosts: string) => (await lab("validate", SAMPLE.replace("nas: 192.168.7.20", hosts))).stderr
    expect(await mistake("nas: 192.168.8.20")).toContain("sites.house.hosts.nas: 192.168.8.20: outside the site subnet")
    expect(await mistake("nas: 192.168.7.254")).toContain("is used by site house")
    expect(await mistake("pi: 192.168.7.20")).toContain("the name is used by node pi")
  })

  test("they are in their sites, and expectations name them", async () => {
    expect(done(await lab("up", `${SAMPLE}  - phone reaches 192.168.7.20\n`))).toBe("done")
    const { stdout } = await machine.ovl("lab", "verify")
    expect(stdout).toMatch(/^ok +pi reaches nas$/m)
    expect(stdout).toMatch(/^FAIL +phone reaches 192.168.7.20/m)
    expect(stdout).toContain(" passed, 1 failed")
  })

  test("a port that no program has gets a listener, so that `does not reach` is not true by default", async () => {
    const more = "  - pi reaches nas tcp 81\n  - pi does not reach nas tcp 82\n"
    expect(done(await lab("up", SAMPLE + more))).toBe("done")
    const { stdout } = await machine.ovl("lab", "verify")
    expect(stdout).toMatch(/^ok +pi reaches nas tcp 81$/m)
    expect(stdout).toMatch(/^FAIL +pi does not reach nas tcp 82/m)
  })

  test("each has name servers of its own", async () => {
    const before = machine.host.run("cat /etc/resolv.conf")
    await machine.ovl("lab", "exec", "phone", "--", "sh", "-c", "echo nameserver 192.0.2.9 > /run/resolv.conf")
    expect(done(await lab("up", SAMPLE))).toBe("done")
    const of = async (host: string) => (await machine.on(host, "cat /etc/resolv.conf")).stdout
    expect([await of("phone"), await of("nas")]).toEqual(["nameserver 192.0.2.9\n", ""])
    expect(machine.host.run("cat /etc/resolv.conf")).toBe(before)
  })

  test("one that leaves the file is removed with its processes, and so is the lab", async () => {
    await machine.ovl("lab", "exec", "nas", "--", "sh", "-c", "setsid -f sleep 4321 > /dev/null 2>&1")
    const sleeps = () => machine.host.run("ps -eo args").includes("sleep 4321")
    expect(sleeps()).toBe(true)
    expect(done(await lab("up", SAMPLE.replaceAll("nas", "printer")))).toBe("done")
    expect([sleeps(), (await machine.on("nas", "true")).stderr]).toEqual([
      false,
      expect.stringContaining("no host nas"),
    ])
    expect(done(await machine.ovl("lab", "verify"))).toBe("done")
    expect(done(await machine.ovl("lab", "down"))).toBe("done")
    expect(await machine.inventory()).toEqual(inventory)
  })
})
