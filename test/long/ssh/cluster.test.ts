/** From three new hosts to a cluster, and from the last release to this build, by the commands of the manual. */
import { expect, setDefaultTimeout, test } from "bun:test"
import { version } from "../../../package.json"
import { LAST_RELEASE } from "../../compat/released.ts"
import { STEP_TIMEOUT_MS, shell } from "../../support/debian-13.ts"
import { requireRelease } from "../../support/harness.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { pageCommand } from "../../support/page-commands.ts"
import { rebootSystem, type SystemNode } from "../../support/system-host.ts"
import { until } from "../../support/wait.ts"
import { daemonPid, type Hosts, printTime, resultsOf, shared, startPings, withHosts } from "./hosts.ts"

setDefaultTimeout(STEP_TIMEOUT_MS)

const ALL = "host-1 host-2 host-3"
const versions = (node: SystemNode) => node.nodes().map((each) => each.version)

async function installRelease({ cluster, first }: Hosts, others: SystemNode[]): Promise<void> {
  const released = shared(cluster, requireRelease(LAST_RELEASE))
  shell(first, `${released} install serve`)
  const token = shell(first, "ovl token create --role server")
  for (const node of others) shell(node, `${released} install join ${first.address} --server --token ${token}`)
  await until(() => first.nodes().every(({ voter }) => voter), "all servers vote")
}

describeAsRoot("three new hosts", () => {
  test("two commands make a healthy cluster, which a repetition leaves alone and a reboot does not harm", () =>
    withHosts(3, async ({ cluster, first, second, third, add }) => {
      const nodes = [first, second, third]
      const typed = (start: string) => pageCommand("docs/start/install.md", start)
      shell(first, `install ${first.program[0]} /usr/local/bin`)
      const began = performance.now()
      expect(shell(first, `${typed("ovl install serve")} 2>&1`)).toContain("next: `ovl node add")
      console.log(shell(first, `${typed("ovl node add --server")} 2>&1`))
      printTime("from three new hosts to a healthy cluster", began)
      for (const node of nodes) expect(node.status()).toMatchObject({ health: "ok", node: { voter: true } })

      const pids = nodes.map(daemonPid)
      const repeated = add(`--server ${ALL}`)
      expect(resultsOf(repeated)).toEqual(["unchanged", "unchanged", "unchanged"])
      expect(repeated.stderr).not.toContain("copying")
      expect(nodes.map(daemonPid)).toEqual(pids)

      await rebootSystem(cluster, second)
      shell(third, "systemctl stop ovl")
      expect(resultsOf(add("host-2 host-3"))).toEqual(["unchanged", "started"])
    }))
})

describeAsRoot(`a cluster of ${LAST_RELEASE}`, () => {
  test("is upgraded without a lost packet, the leader last", () =>
    withHosts(3, async (hosts) => {
      const { first, second, third } = hosts
      await installRelease(hosts, [second, third])
      const endPings = await startPings([first, second, third])
      const command = pageCommand("docs/operate/upgrade.md", "./ovl node add")
      const began = performance.now()
      const done = await first.machine.start(command.replace("./ovl", first.program[0]!)).ended
      printTime(`upgrade of three servers from ${LAST_RELEASE}`, began)
      expect(resultsOf(done)).toEqual(["upgraded", "upgraded", "upgraded"])
      const { answered, lost } = await endPings()
      console.log(`pings meanwhile: ${answered} answered, ${lost} lost`)
      expect({ lost, versions: versions(first) }).toEqual({ lost: 0, versions: [version, version, version] })
      // On a busy machine the leader changes by itself, so only the handover shows which node led at its turn.
      expect(done.stderr).not.toMatch(/handing the leadership over.*upgrading.*upgrading/s)
    }))

  test("the upgrade stops at a node that does not start, and continues only after its repair", () =>
    withHosts(3, async (hosts) => {
      const { first, second, third, add } = hosts
      await installRelease(hosts, [second, third])
      const pids = [first, third].map(daemonPid)
      shell(second, "echo 'name: other' >/etc/ovl/config.yaml")
      if (second.status().node.leader) second.ovl("raft transfer")
      const stopped = add("host-2 host-3 host-1")
      expect(resultsOf(stopped, 1)).toEqual(["failed", "skipped", "skipped"])
      expect(stopped.stderr).toContain("host-2: the daemon did not start: cannot start as other")
      shell(second, "systemctl stop ovl")
      await until(() => /host-2.*failed/.test(first.ovl("raft ls")), "the leader misses host-2")
      expect(add("host-3 --timeout 1s").stderr).toMatch(/ovl: host-3: .*server.* host-2/)
      expect([first, third].map(daemonPid)).toEqual(pids)

      shell(second, "rm /etc/ovl/config.yaml")
      expect(resultsOf(add("host-3 host-2 host-1"))).toEqual(["upgraded", "upgraded", "upgraded"])
    }))

  test("takes a new host of this version, but not one of 0.5.0", () =>
    withHosts(2, async (hosts) => {
      await installRelease(hosts, [])
      expect(hosts.add(`host-2 --binary ${shared(hosts.cluster, requireRelease("0.5.0"))}`).stderr).toContain(
        "use 0.6.0 or later",
      )
      expect(resultsOf(hosts.add("host-2"))).toEqual(["joined"])
      expect(versions(hosts.first)).toEqual([LAST_RELEASE, version])
    }))
})
