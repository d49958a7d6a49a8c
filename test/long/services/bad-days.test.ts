/** The settings that databases rely on last through a lost leader, a reboot and a restore. */
import { expect, test } from "bun:test"
import { rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { generateIdentity, identityToRecipient } from "age-encryption"
import type { TestCluster, TestNode } from "../../support/cluster.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../../support/needs.ts"
import { leaderOf, startServers, succeeds } from "../../support/servers.ts"
import { healthBecomes, serviceOf } from "../../support/service-health.ts"
import { ask, Flow, MEMBER_PROGRAM } from "../../support/service-ports.ts"
import { until } from "../../support/wait.ts"

const VIP = "10.65.10.100"
const KEY = "http://10.65.10.1:8500/v1/kv/apps/shop/primary"
const TEST_TIMEOUT_MS = 180_000

const clientOn = ({ machine }: TestNode) => ({ machine, netns: "/run/netns/ovl-client" })
const memberOf = (answer: string) => answer.split(" ")[0]

/** Switches a service from `blue` to `green`, and returns a connection to `blue` that was kept. */
async function switchWithKeptConnection(near: TestNode, far: TestNode): Promise<Flow> {
  near.ovl("network create red --subnet 10.65.10.0/24 --closed --consul write --consul-prefix apps/shop")
  for (const to of ["web", "net:consul"]) near.ovl(`rule add red --from client --to ${to}`)
  const run = (name: string) => `run -d --network red --restart always --name ${name}`.split(" ")
  near.ovl(run("client"))
  near.ovl([...run("green"), "--", "python3", "-uSc", MEMBER_PROGRAM, "green"])
  far.ovl([...run("blue"), "--", "python3", "-uSc", MEMBER_PROGRAM, "blue"])
  const check = "--check-port 80 --check-timeout 3s --check-failures 4"
  near.ovl(`service create web --network red --vip ${VIP} --select blue --port 1078-1082:78-82 ${check}`)
  await healthBecomes(near, "web", "blue passing")
  const kept = new Flow(clientOn(near), VIP, 1080)
  expect(memberOf(await kept.ask())).toBe("blue")
  near.ovl("service update web --select green --keep-connections")
  near.exec("client", `curl -sf -X PUT -d green ${KEY}`)
  return kept
}

async function expectSettingsInForce(node: TestNode): Promise<void> {
  await succeeds(node, `exec client -- curl -sf -m 5 -X PUT -d again ${KEY}-since`)
  await until(() => memberOf(ask(clientOn(node), VIP, 1080)) === "green", "the range leads to green")
  expect({
    value: node.exec("client", `curl -s ${KEY}?raw`),
    withoutRule: node.exec("green", `curl -s -o /dev/null -w %{http_code} ${KEY}`),
    service: serviceOf(node, "web"),
  }).toMatchObject({ value: "green", withoutRule: "403", service: { checkTimeoutMs: 3000, checkFailures: 4 } })
}

type Scene = { cluster: TestCluster; near: TestNode; far: TestNode; kept: Flow }

function badDay(title: string, servers: string[], play: (scene: Scene) => Promise<void>): void {
  const body = async () => {
    const cluster = await startServers(servers, ["near", "far"])
    try {
      const near = cluster.node("near")
      const far = cluster.node("far")
      for (const client of [near, far]) await client.join(cluster.node("s1"))
      using kept = await switchWithKeptConnection(near, far)
      await play({ cluster, near, far, kept })
    } finally {
      await cluster.close()
    }
  }
  test(title, body, TEST_TIMEOUT_MS)
}

describeUnless(NOT_ROOT, notInstalled("python3", "curl"))("ranges, checks, kept connections and --consul", () => {
  badDay("survive the loss of the leader", ["s1", "s2", "s3"], async ({ cluster, near, kept }) => {
    await cluster.powerOff(await leaderOf(cluster.nodes.slice(0, 3)))
    await expectSettingsInForce(near)
    expect(memberOf(await kept.ask())).toBe("blue")
  })

  badDay("survive a restore", ["s1"], async ({ cluster, near, kept }) => {
    const server = cluster.node("s1")
    const file = join(cluster.scratch, "backup")
    const key = join(cluster.scratch, "key")
    const identity = await generateIdentity()
    writeFileSync(key, identity)
    server.ovl(`backup save ${file} --recipient ${await identityToRecipient(identity)}`)
    await server.stop("SIGKILL")
    rmSync(server.dataDir, { recursive: true })
    await server.serve({ extra: ["--restore", file, "--passphrase-file", key] })
    await expectSettingsInForce(near)
    expect(memberOf(await kept.ask())).toBe("blue")
  })

  badDay("are in force after a reboot of all hosts", ["s1"], async ({ cluster, near }) => {
    for (const node of cluster.nodes) await cluster.powerOff(node)
    for (const node of cluster.nodes) {
      await cluster.powerOn(node)
      await node.resume()
    }
    await expectSettingsInForce(near)
  })

  badDay("end with a reset when the former member's host fails", ["s1"], async ({ cluster, near, far, kept }) => {
    await cluster.powerOff(far)
    const hasFailed = () => near.nodes().some(({ name, state }) => name === "far" && state === "failed")
    await until(hasFailed, "the host counts as failed", 60_000)
    await expectSettingsInForce(near)
    expect(await kept.ask()).toBe("ECONNRESET")
  })
})
