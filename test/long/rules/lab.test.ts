/** labs/three-tier.yaml: `lab up` applies edits of its rules, and `lab verify` expects what they say. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { readFileSync, writeFileSync } from "node:fs"
import { resolve } from "node:path"
import { done, LabCommands } from "../../netns/lab-commands.ts"
import { TestHost } from "../../support/host.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { eventually, WAIT_TIMEOUT_MS } from "../../support/wait.ts"

setDefaultTimeout(180_000)

const SAMPLE = readFileSync(resolve(import.meta.dir, "../../../labs/three-tier.yaml"), "utf8")
const FILE = "/var/lib/lab.yaml"
const CURL_TIMEOUT = 28

describeAsRoot("a lab with a closed network", () => {
  let machine: LabCommands
  beforeAll(async () => {
    machine = new LabCommands(await TestHost.start("machine"))
  })
  afterAll(() => machine.host.close())

  const up = (text: string, ...options: string[]) => {
    writeFileSync(machine.host.file(FILE), text)
    return machine.ovl("lab", "up", FILE, ...options)
  }
  const on = async (script: string) => expect(done(await machine.on("host-1", script))).toBe("done")

  test("passes all checks, also in both families and with a rule that was added by hand", async () => {
    expect(done(await up(SAMPLE.replace("10.65.10.0/24", '[10.65.10.0/24, "fd00:65::/64"]')))).toBe("done")
    await on("ovl rule add shop --from db --to web --port icmp --port 53/udp")
    expect(await machine.failures()).toEqual([])
    expect(done(await up(SAMPLE))).toBe("done")
    expect(await machine.failures()).toEqual([])
  })

  test("its checks leave no flows, although the network records what a workload sends", async () => {
    expect(done(await up(SAMPLE))).toBe("done")
    expect(await machine.failures()).toEqual([])
    await machine.on("host-1", "ovl exec api-1 -- ping -c1 -W0.1 db")
    const { stdout } = await machine.on("host-1", "ovl flows shop --refused --json")
    expect(JSON.parse(stdout)).toMatchObject([{ from: "api-1", to: "db", protocol: "icmp", connections: 1 }])
  })

  test("a missing rule and an open network fail, and `up` repairs both without replacing a workload", async () => {
    await on("ovl rule rm $(ovl rule ls | awk '/5432/ { print $1 }')")
    expect((await machine.failures()).join("\n")).toContain("the rule api to db on 5432/tcp is missing")
    await on("ovl network update shop --open")
    expect((await machine.failures()).join("\n")).toContain("it is open")
    const steps = (await up(SAMPLE, "--dry-run")).stdout.split("\n").flatMap((line) => line.split(" -- ")[1] ?? [])
    expect(steps).toEqual([
      "ovl rule add shop --from api --to db --port 5432/tcp",
      "ovl network update shop --closed --no-flows",
    ])
    expect(done(await up(SAMPLE))).toBe("done")
    expect(await machine.failures()).toEqual([])
  })

  test("closed-to changes in place, and `verify` fails while a target is open", async () => {
    const locked = (targets: string) =>
      SAMPLE.replace("closed: true", `closed-to: ${targets}`).replace(/^expect:.*/ms, "")
    expect(done(await up(locked("[db, api]")))).toBe("done")
    expect(await machine.failures()).toEqual([])
    await on("ovl network update shop --open --closed-to db")
    expect((await machine.failures()).join("\n")).toContain("it is closed to db")
    expect((await up(locked("db"), "--dry-run")).stdout).toBe("")
    expect(done(await up(SAMPLE))).toBe("done")
  })

  test("an edited rule replaces the former one", async () => {
    const edited = SAMPLE.replace("port: 5432", "port: 5433").replace("api-1 reaches", "api-1 does not reach")
    expect(done(await up(edited))).toBe("done")
    expect(await machine.failures()).toEqual([])
    expect((await up(edited, "--dry-run")).stdout).toBe("")
  })

  test("across a partition a service is checked with the members that a client can reach", async () => {
    expect(done(await machine.ovl("lab", "partition", "web", "api-2"))).toBe("done")
    expect((await machine.ovl("lab", "verify", "--json")).stdout).toMatch(/web to 10.65.10.254 80:8080\/tcp: api-1[;"]/)
    expect(done(await machine.ovl("lab", "partition", "web,db", "api-1", "api-2"))).toBe("done")
    expect((await machine.failures()).join("\n")).toContain("no workload can call a member")
  })

  test("faults between workloads apply to connections that have taken the fast path", async () => {
    const fetch = (seconds: number) => machine.on("host-1", `ovl exec api-1 -- curl -s -m ${seconds} db:5432`)
    const call = async (seconds: number) => (await fetch(seconds)).status
    const hasFastPath = async (host: string) =>
      (await machine.on(host, "ovl status")).stdout.includes("by the shortcut")
    const fault = async (line: string) => expect(done(await machine.ovl("lab", ...line.split(" ")))).toBe("done")
    const server = 'db: { node: host-2, network: shop, command: [python3, -m, http.server, "5432"] }'
    expect(done(await up(SAMPLE.replace("db: { node: host-2, network: shop }", server)))).toBe("done")
    for (const line of ["partition api-1 db", "link set api-1 db --delay 2s"]) {
      await fault("heal")
      for (const host of ["host-1", "host-2"])
        await eventually(`${host} has the fast path`, () => hasFastPath(host), WAIT_TIMEOUT_MS)
      await eventually("db answers", async () => (await call(5)) === 0, WAIT_TIMEOUT_MS)
      await fault(line)
      expect(await call(1), line).toBe(CURL_TIMEOUT)
    }
    await fault("heal")
  })

  test("a workload that returns into a partition is cut off from its first packet, and its daemon goes on", async () => {
    const hasFastPath = async () => (await machine.on("host-1", "ovl status")).stdout.includes("by the shortcut")
    expect(done(await machine.ovl("lab", "partition", "api-1", "db"))).toBe("done")
    const address = /10\.65\.10\.\d+/.exec((await machine.on("host-1", "ovl exec api-1 -- ip -4 address")).stdout)![0]
    await on("ovl rm -f api-1")
    await eventually("the fast path is back", hasFastPath, WAIT_TIMEOUT_MS)
    const run = `ovl run --network shop --name api-1 --alias api --ip ${address} -- curl -s -m 1 db:5432`
    expect((await machine.on("host-1", run)).status).toBe(CURL_TIMEOUT)
    const log = readFileSync(machine.host.file("/var/lib/ovl-lab/three-tier/host-1.log"), "utf8")
    expect(log).toContain("faults of the lab applied again")
    expect(log).not.toContain("cannot apply the faults")
    expect(done(await machine.ovl("lab", "heal"))).toBe("done")
  })

  test("the hint for a host's endpoint on a network that has to go works", async () => {
    await on("ovl attach --network shop --host")
    const moved = SAMPLE.replace("10.65.10.0", "10.65.11.0")
    const hint = /`ovl (.*)`/.exec((await up(moved)).stderr)![1]!
    expect(done(await machine.ovl(...hint.split(" ")))).toBe("done")
    expect(done(await up(moved, "--dry-run"))).toBe("done")
  })
})
