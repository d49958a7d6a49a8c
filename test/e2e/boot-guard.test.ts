/** The record and the command that guard an attached host during a boot. The suite `debian-13` boots a real systemd. */
import { afterEach, beforeEach, expect, setDefaultTimeout, test } from "bun:test"
import { join } from "node:path"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../support/needs.ts"
import { replaceSystemctl } from "../support/systemctl.ts"
import { until } from "../support/wait.ts"

setDefaultTimeout(60_000)

const RECORD = "/etc/ovl/attached-host.json"
/** An address of the secure network, which the host's default gateway answers too. */
const MEMBER = "10.68.0.7"

describeUnless(NOT_ROOT, notInstalled("nft", "wireguard-go"))("an installed host on a secure network", () => {
  let cluster: TestCluster
  let node: TestNode
  const isRecorded = () => node.machine.try(`test -e ${RECORD}`).status === 0
  const leaks = () => node.machine.try(`ping -c1 -W1 ${MEMBER}`).status === 0

  beforeEach(async () => {
    cluster = await TestCluster.start({ nodes: ["n1"], start: false })
    node = cluster.node("n1")
    cluster.outside.run(`ip addr add ${MEMBER} dev lo`)
    node.machine.sh(
      "cp -a /etc /run/etc && rm -rf /run/etc/ovl && mount --bind /run/etc /etc; mkdir -p /run/systemd/system",
    )
    replaceSystemctl(node.machine, join(cluster.scratch, "n1", "bin"))
    node.ovl(`install serve --prefix ${join(cluster.scratch, "n1", "local")}`)
    node.ovl("network create sealed --secure --subnet 10.68.0.0/24")
  })
  afterEach(() => cluster.close())

  test("sends nothing unencrypted after the generated unit has run on a bare kernel", () => {
    node.ovl("attach --network sealed --host --expose 80-90")
    node.ovl("down")
    const before = leaks()
    node.machine.run("/etc/systemd/system-generators/ovl-order /run/generated")
    node.machine.run(/^ExecStart=(.*)/m.exec(node.machine.read("/run/generated/ovl-guard.service"))![1]!)
    expect({ before, after: leaks() }).toEqual({ before: true, after: false })
  })

  test.each(["detach n1", "uninstall"])("has no record after `%s`", async (command) => {
    node.ovl("attach --network sealed --host")
    expect(isRecorded()).toBe(true)
    node.ovl(command)
    await until(() => !isRecorded(), "the record is gone")
  })

  test("repairs a damaged record with the next change", async () => {
    node.ovl("attach --network sealed --host")
    const intact = node.machine.read(RECORD)
    node.machine.sh(`echo x > ${RECORD}`)
    node.ovl("network create other")
    await until(() => node.machine.read(RECORD) === intact, "the record is repaired")
  })

  test("gets a warning from doctor while the unit is missing or has failed", () => {
    const wants = "/etc/systemd/system/multi-user.target.wants"
    node.machine.sh(`mkdir -p ${wants}; ln -sf ../ovl.service ${wants}`)
    node.ovl("attach --network sealed --host")
    expect(node.try("doctor -v").stdout).toMatch(/^warning +boot order +ovl-guard.service is missing/m)
    node.machine.run("/etc/systemd/system-generators/ovl-order /run/systemd/generator")
    expect(node.try("doctor -v").stdout).toMatch(/^ok +boot order/m)
    node.machine.sh("echo ovl-guard.service > /run/failed-units")
    expect(node.try("doctor -v").stdout).toMatch(/^warning +boot order +ovl-guard.service has failed/m)
  })

  test("warns in its status while the record cannot be written", async () => {
    const warning = () => node.status().problems.find(({ code }) => code === "host_unencrypted")?.message
    node.machine.run("mount --bind -o ro /etc/ovl /etc/ovl")
    node.ovl("attach --network sealed --host")
    expect(warning()).toStartWith(`cannot write ${RECORD}`)
    node.machine.run("umount /etc/ovl")
    node.ovl("network create other")
    await until(() => isRecorded() && warning() === undefined, "the record is written")
  })
})
