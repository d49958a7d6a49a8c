/** `make test SUITE=services`: health checks and labels with guests, faults, a reboot and a restore. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { rmSync } from "node:fs"
import { join } from "node:path"
import { generateIdentity, identityToRecipient } from "age-encryption"
import { TestCluster, type TestNode } from "../../support/cluster.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { reboot } from "../../support/reboot.ts"
import { healthBecomes, serviceOf } from "../../support/service-health.ts"
import { TapGuest } from "../../support/tap-guest.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(120_000)
const HTTPD = "busybox httpd -f -p 80"

describeAsRoot("health checks and labels", () => {
  let cluster: TestCluster
  let one: TestNode
  let two: TestNode
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"] })
    ;[one, two] = [cluster.node("n1"), cluster.node("n2")]
    one.ovl("network create red --subnet 10.65.10.0/24 --subnet fd00:65:10::/64")
  })
  afterAll(() => cluster.close())

  const filterWeb = (rule: string) => {
    for (const program of ["iptables", "ip6tables"]) two.machine.run(`ip netns exec ovl-web ${program} ${rule}`)
  }
  const outputOf = (service: string) => serviceOf(one, service)!.members[0]!.output

  test.each([
    ["vm4", "--subnet 10.66.0.0/24", 4],
    ["vm6", "--subnet fd00:66::/64", 6],
  ] as const)("the guest %s is checked", async (name, subnet, family) => {
    const device = { tap: name, mac: `52:54:00:00:00:0${family}` }
    two.ovl(`network create ${name} ${subnet}`)
    two.ovl(`attach --network ${name} --tap ${name} --mac ${device.mac} --label ovl.service.port=80`)
    await healthBecomes(one, name, `${name} critical`)
    const guest = await TapGuest.start(two.machine, device)
    await guest.lease(family)
    guest.start(HTTPD)
    await healthBecomes(one, name, `${name} passing`)
    await guest.stop()
    await healthBecomes(one, name, `${name} critical`)
    two.ovl(`detach ${name}`)
  })

  test("a guest on a network without a gateway says why it cannot pass", async () => {
    two.ovl("network create bare --subnet 10.67.0.0/24 --gateway none")
    two.ovl("attach --network bare --tap vm0 --label ovl.service.port=80")
    await until(() => serviceOf(one, "vm0") !== undefined && outputOf("vm0").includes("--check none"), "it says so")
    two.ovl("detach vm0")
  })

  test.each(["--multicast", "--secure"])("members of a network with %s are checked on both nodes", async (option) => {
    const name = option.slice(2)
    one.ovl(`network create ${name} ${option}`)
    one.ovl(`service create ${name} --network ${name} --port 80 --select any`)
    for (const node of [one, two]) node.ovl(`run -d --network ${name} --name ${name}-${node.name} -- ${HTTPD}`)
    await healthBecomes(one, name, `${name}-n1 passing, ${name}-n2 passing`)
    for (const node of [one, two]) node.ovl(`rm --force ${name}-${node.name}`)
  })

  test.each(["red", "bare"])("the host is checked as a member of %s", async (network) => {
    two.ovl(`attach --network ${network} --host --expose 80 --label ovl.service.port=80`)
    await healthBecomes(one, "n2", "n2 critical")
    const server = two.machine.start(HTTPD)
    await healthBecomes(one, "n2", "n2 passing")
    server.signal("SIGKILL")
    two.ovl("detach n2")
    await healthBecomes(one, "n2", undefined)
  })

  test("a silent member fails, and a deleted rule for the replies comes back", async () => {
    two.ovl(`run -d --network red --name web --restart always --label ovl.service.port=80 -- ${HTTPD}`)
    await healthBecomes(one, "web", "web passing")
    filterWeb("-A INPUT -p tcp -j DROP")
    await healthBecomes(one, "web", "web critical")
    expect(outputOf("web")).toEndWith("connection timed out; it is tried, as no other member passes")
    const nft = `ip netns exec ${two.hidden("red")} nft`
    const rules = two.machine.run(`${nft} list chain bridge ovl host`)
    two.machine.run(`${nft} flush chain bridge ovl host`)
    await until(() => two.machine.run(`${nft} list chain bridge ovl host`) === rules, "the chain is repaired")
    filterWeb("-F")
    await healthBecomes(one, "web", "web passing")
  })

  test("labels and health are back after a reboot", async () => {
    await reboot(two)
    await two.resume()
    await until(() => /probes_total\{result="passing"\} [1-9]/.test(two.ovl("metrics")), "it is checked again")
    await healthBecomes(one, "web", "web passing")
  })

  test("after a restore, nodes report what the backup lacks", async () => {
    const file = join(cluster.scratch, "backup")
    const key = join(cluster.scratch, "key")
    const identity = await generateIdentity()
    await Bun.write(key, identity)
    one.ovl(`backup save ${file} --recipient ${await identityToRecipient(identity)}`)
    filterWeb("-A INPUT -p tcp -j REJECT --reject-with tcp-reset")
    two.ovl(`run -d --network red --name late --label ovl.service.port=80 -- ${HTTPD}`)
    await healthBecomes(one, "web", "web critical")
    await one.stop("SIGKILL")
    rmSync(one.dataDir, { recursive: true })
    await one.launch(["serve", "--restore", file, "--passphrase-file", key, "--advertise", one.address])
    await healthBecomes(one, "late", "late passing")
    await healthBecomes(one, "web", "web critical")
  })
})
