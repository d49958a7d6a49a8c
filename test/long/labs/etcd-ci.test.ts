/** labs/etcd-ci.sh as a user runs it, on real members of etcd. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { copyFileSync, readFileSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { LabCommands } from "../../netns/lab-commands.ts"
import { ROOT } from "../../support/environment.ts"
import { TestHost } from "../../support/host.ts"
import { describeAsRoot } from "../../support/needs.ts"

setDefaultTimeout(600_000)

const SCRIPT = join(ROOT, "labs/etcd-ci.sh")
const text = readFileSync(SCRIPT, "utf8")

test("the script has at most 20 lines", () => {
  expect(text.trimEnd().split("\n").length).toBeLessThanOrEqual(20)
})

describeAsRoot("a CI script for etcd", () => {
  let machine: LabCommands
  beforeAll(async () => {
    machine = new LabCommands(await TestHost.start("machine"))
  })
  afterAll(() => machine.host.close())

  test("it passes, and leaves nothing", async () => {
    const before = await machine.inventory()
    const { status, stdout, stderr } = await machine.run(["sh", SCRIPT])
    expect(status, stderr).toBe(0)
    expect(stdout).toEndWith("each member has all 9 writes\n")
    expect(await machine.inventory()).toEqual(before)
  })

  test("it fails if a write is lost", async () => {
    copyFileSync(join(ROOT, "labs/etcd.yaml"), machine.host.file("/var/lib/etcd.yaml"))
    const losing = text.replace("for member in", "retry ovl lab exec e1 etcdctl del e2/killed\n$&")
    writeFileSync(machine.host.file("/var/lib/losing.sh"), losing)
    const { status, stdout } = await machine.run(["sh", "/var/lib/losing.sh"])
    // `del` prints the number of deleted keys.
    expect([status, stdout.trimEnd().split("\n").at(-1)]).toEqual([1, "1"])
    expect((await machine.ovl("lab", "ls", "-q")).stdout).toBe("")
  })
})
