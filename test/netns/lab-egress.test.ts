/** A lab with closed egress: its expectations by address and by name, and what `lab verify` says when egress is open. */
import { afterAll, beforeAll, beforeEach, expect, test } from "bun:test"
import { writeFileSync } from "node:fs"
import { TestHost } from "../support/host.ts"
import { describeAsRoot } from "../support/needs.ts"
import { done, LabCommands } from "./lab-commands.ts"

const FILE = "/var/lib/lab.yaml"
const LAB = `name: edge
networks:
  red:
    closed-egress: true
    rules:
      - { from: app, to: "dns:*.example.test", port: 443 }
      - { from: updater, to: net:outside, port: 80 }
      - { from: app, to: "dns:mirror.test" }
workloads:
  app: { node: n1, network: red }
  updater: { node: n1, network: red }
expect:
  - app reaches dns:API.example.test tcp 443
  - app reaches dns:mirror.test
  - app does not reach dns:api.example.test tcp 80
  - app does not reach dns:other.test tcp 443
  - app does not reach outside tcp 443
  - updater reaches 203.0.113.1 tcp 80
`

describeAsRoot("a lab with closed egress", () => {
  let machine: LabCommands

  beforeAll(async () => {
    machine = new LabCommands(await TestHost.start("machine"))
    writeFileSync(machine.host.file(FILE), LAB)
  })
  beforeEach(async () => expect(done(await machine.ovl("lab", "up", "-q", FILE))).toBe("done"), 120_000)
  afterAll(() => machine.host.close())

  test("fails each check of a refusal after its egress was opened by hand", async () => {
    await machine.on("n1", "ovl network update red --open-egress")
    expect(await machine.failures()).toEqual([
      expect.stringContaining("its egress is open"),
      expect.stringContaining("app does not reach dns:api.example.test tcp 80"),
      expect.stringContaining("app does not reach dns:other.test tcp 443"),
      expect.stringContaining("app does not reach outside tcp 443"),
    ])
  }, 120_000)

  test("passes all checks after `lab up`", async () => {
    expect(await machine.failures()).toEqual([])
  }, 120_000)
})
