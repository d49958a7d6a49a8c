/** The keys, addresses and ends of WireGuard clients with stopped daemons, restores, etcd and the release 0.4.0. */
import { afterEach, beforeEach, expect, setDefaultTimeout, test } from "bun:test"
import { rmSync } from "node:fs"
import { join } from "node:path"
import { releasedProgram } from "../../compat/released.ts"
import { replaceMachine, saveBackup } from "../../support/backups.ts"
import { OUTSIDE_UNDERLAY, TestCluster, type TestNode } from "../../support/cluster.ts"
import { NO_ETCD, TestEtcd } from "../../support/etcd.ts"
import { problemsOf, refusal, reports, storeAt } from "../../support/etcd-servers.ts"
import { describeUnless, NOT_ROOT, testUnless } from "../../support/needs.ts"
import { allVote, joinServer } from "../../support/servers.ts"
import { outlast, until } from "../../support/wait.ts"
import { NO_WG_QUICK, nodeKeyOf, peersOf, settingOf, WireguardDevice } from "../../support/wireguard-device.ts"
import { upgradeAllAtOnce } from "../../compat/replace-program.ts"

setDefaultTimeout(240_000)

const WEB = "10.65.10.10"

describeUnless(NOT_ROOT, NO_WG_QUICK)("the access of WireGuard clients", () => {
  let cluster: TestCluster
  let one: TestNode
  let two: TestNode
  let device: WireguardDevice

  beforeEach(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"], start: false })
    ;[one, two] = cluster.nodes as [TestNode, TestNode]
    device = await WireguardDevice.start(cluster, "device")
  })
  afterEach(() => cluster.close())

  const attach = (node: TestNode, words: string) => node.ovl(`attach --network red --wireguard ${words}`)
  const endpointIn = (file: string) => settingOf(file, "Endpoint")
  const hasNoPeer = (node: TestNode) => until(() => peersOf(node).length === 0, `${node.name} has no peer`)
  const listens = (node: TestNode) => until(() => node.machine.run("ss -Hlun").includes(":51820"), "the port is open")

  /** Starts a server and a client node, with the workload `web` on `webNode`. */
  async function start(webNode: TestNode, extra: string[] = []): Promise<void> {
    await one.serve({ extra })
    await two.join(one)
    one.ovl("network create red --subnet 10.65.10.0/24")
    webNode.ovl(`run -d --network red --name web --ip ${WEB} --restart always`)
  }

  /** Deletes the server's data and restores it. Its workloads keep running. */
  async function restore(words: string[]): Promise<void> {
    await one.stop("SIGKILL")
    rmSync(one.dataDir, { recursive: true })
    await one.serve({ extra: ["--restore", ...words] })
  }

  async function reboot(node: TestNode): Promise<void> {
    await cluster.powerOff(node)
    await cluster.powerOn(node)
    await node.resume()
  }

  test("files follow the daemon's public address, and status names the clients with the former one", async () => {
    await start(one, ["--public-address", "198.51.100.1"])
    expect(endpointIn(attach(one, "first"))).toBe("198.51.100.1:51820")
    await one.stop()
    await one.serve({ extra: ["--public-address", "198.51.100.2"] })
    await reports(one, "wireguard_endpoint_differs")
    const { stdout, stderr } = one.try("attach --network red --wireguard second")
    expect(endpointIn(stdout)).toBe("198.51.100.2:51820")
    expect(stderr).toContain("first (198.51.100.1:51820)")
    expect(endpointIn(attach(one, "first"))).toBe("198.51.100.2:51820")
    expect(problemsOf(one)).not.toContain("wireguard_endpoint_differs")
  })

  test("key, port and address outlast the last client and a restore, and only --new-key replaces the key", async () => {
    await start(two)
    const peerIn = (file: string) => file.slice(file.indexOf("[Peer]"))
    const first = attach(one, "phone --public-address 198.51.100.7:4600")
    one.ovl("detach phone")
    const backup = await saveBackup(cluster, one)
    await replaceMachine(cluster, one)
    await one.serve({ extra: ["--restore", ...backup] })
    expect(peerIn(attach(one, "tablet"))).toBe(peerIn(first))
    expect(peerIn(attach(one, "tablet --new-key"))).toBe(peerIn(first))
    one.ovl("detach tablet")
    expect(settingOf(attach(one, "laptop --new-key"), "PublicKey")).not.toBe(settingOf(first, "PublicKey"))
  })

  test("--revoke-tokens ends the clients of every node, and a running node does not report its own again", async () => {
    await start(two)
    attach(one, "phone")
    await device.connect(attach(two, "tablet"), WEB)
    const backup = await saveBackup(cluster, one)
    attach(two, "later")
    await restore([...backup, "--revoke-tokens"])
    for (const node of [one, two]) await hasNoPeer(node)
    await until(() => one.get<unknown[]>("takeovers").length === 0, "both nodes have confirmed")
    expect(one.ovl("endpoint ls -q")).toBe("web")
    expect(two.status().problems.filter(({ code }) => code.startsWith("endpoint"))).toMatchObject([
      { code: "endpoint_refused", message: expect.stringMatching(/^later .*--revoke-tokens/) },
    ])
    const file = attach(two, "later")
    await one.stop()
    await reboot(two)
    await one.resume()
    await until(() => !problemsOf(two).some((code) => /^endpoint|no_server/.test(code)), "n2 has reported its client")
    await device.connect(file, WEB)
  })

  test("a second restore keeps --revoke-tokens in force for a node that was away, and keeps later clients", async () => {
    await start(two)
    const three = await cluster.addNode("n3")
    await three.join(one)
    const first = await saveBackup(cluster, one)
    await device.connect(attach(two, "lost"), WEB)
    await two.stop()
    await restore([...first, "--revoke-tokens"])
    const second = await saveBackup(cluster, one)
    // A client of the restore's own second counts as revoked.
    await outlast(1_000)
    await until(() => !problemsOf(three).includes("no_server"), "n3 follows the restored server")
    attach(three, "later")
    await restore(second)
    await two.resume()
    await hasNoPeer(two)
    expect(device.reaches(WEB)).toBe(false)
    await until(() => one.ovl("endpoint ls -q") === "later\nweb", "n3 has reported its client")
  })

  test("a client of a stopped daemon is detached from another node, which drops its frames", async () => {
    await start(one)
    await device.connect(attach(two, "phone"), WEB)
    await two.stop("SIGKILL")
    expect(one.try("detach phone")).toMatchObject({
      status: 6,
      stderr: expect.stringContaining("n2 has not confirmed"),
    })
    expect(problemsOf(one)).toContain("wireguard_still_served")
    const received = () => one.exec("web", "grep ^Icmp: /proc/net/snmp").split("\n")[1]!.split(" ")[1]
    const before = received()
    expect(device.reaches(WEB)).toBe(false)
    expect(received()).toBe(before!)
    await two.resume()
    await hasNoPeer(two)
    expect(problemsOf(two)).not.toContain("endpoint_taken_over")
  })

  test("a client expires without a leader, and a repeated --ttl extends another", async () => {
    await start(two)
    const extended = attach(two, "tablet --ttl 20s")
    attach(two, "tablet --ttl 2h")
    await device.connect(attach(two, "guest --ttl 20s"), WEB)
    expect(one.ovl("endpoint ls")).toMatch(/EXPIRES\nguest .* in \d+ seconds/)
    await one.stop()
    await until(() => peersOf(two).length === 1, "the guest has expired", 60_000)
    expect(device.reaches(WEB)).toBe(false)
    await device.connect(extended, WEB)
    await one.resume()
    await until(() => one.ovl("endpoint ls -q") === "tablet\nweb", "the cluster has removed the guest")
  })

  test("a client expires while the daemon is stopped, and is removed at its start", async () => {
    await start(one)
    expect(refusal(one.try("attach --network red --wireguard brief --ttl 1ms --json"))).toMatch(
      /^(0 |3 endpoint_not_found)/,
    )
    const lasting = attach(one, "tablet --ttl 2h")
    await device.connect(attach(one, "guest --ttl 30s"), WEB)
    const expires = Date.parse(one.endpoint("guest").owner!.expires!)
    await one.stop("SIGKILL")
    await until(() => Date.now() > expires, "the time has passed", 60_000)
    expect({ peers: peersOf(one).length, reaches: device.reaches(WEB) }).toEqual({ peers: 2, reaches: false })
    await device.connect(lasting, WEB)
    await one.resume()
    await until(() => peersOf(one).length === 1, "the guest's peer is removed")
    await until(() => one.ovl("endpoint ls -q") === "tablet\nweb", "the guest is removed")
  })

  test("a reboot without a server brings back neither a former key nor the clients of a removed node", async () => {
    await start(two)
    attach(two, "phone")
    const file = attach(two, "phone --new-key")
    await one.stop("SIGKILL")
    await reboot(two)
    await device.connect(file, WEB)
    await one.resume()
    await two.stop()
    expect(one.try("node rm n2").stderr).toContain(
      "these WireGuard clients may still reach that node's workloads and routes: phone",
    )
    await two.resume()
    await hasNoPeer(two)
    await one.stop()
    await reboot(two)
    await listens(two)
    expect(peersOf(two)).toEqual([])
  })

  test("a removed server ends its clients, whether it runs or starts later", async () => {
    const three = await cluster.addNode("n3")
    await one.serve()
    for (const node of [two, three]) await joinServer(node, one)
    await allVote([one, two, three])
    one.ovl("network create red")
    for (const node of [two, three]) attach(node, `of-${node.name}`)
    await three.stop()
    one.ovl("node rm n3")
    expect(refusal(three.try("join --json"))).toBe("5 not_member")
    await hasNoPeer(three)
    one.ovl("node rm n2")
    await hasNoPeer(two)
  })

  test("a limited node waits for its lost key, ends no other node's client, and erases the key with the tenant", async () => {
    await start(two)
    one.ovl("tenant create blue")
    one.ovl("node update n2 --access limited --tenant default")
    attach(one, "tablet")
    const file = attach(two, "phone")
    const key = nodeKeyOf(two)
    expect(one.try("attach --network red --wireguard phone --new-key").stderr).toContain("run the command on n2")
    expect(refusal(two.try("detach tablet --json"))).toBe("5 node_limited")
    await one.stop()
    rmSync(join(two.dataDir, "wireguard-clients.json"))
    await reboot(two)
    await reports(two, "wireguard_failed")
    await one.resume()
    await device.connect(file, WEB)
    one.ovl("node update n2 --access limited --tenant blue")
    expect(two.machine.try(["grep", "-rlF", "-e", key, two.dataDir]).stdout).toBe("")
  })

  test("a tenant's token detaches its own client of another node, and no other tenant's", async () => {
    await start(two)
    one.ovl("tenant create blue")
    one.ovl("network create red --tenant blue")
    for (const words of ["phone", "tablet", "phone --tenant blue"]) attach(two, words)
    const asTenant = `--api-url http://127.0.0.1:8500 --api-token ${one.ovl("token create --access write --tenant blue")}`
    expect(one.try(`detach ${two.endpoint("tablet").id} ${asTenant}`).status).toBe(3)
    expect(one.try(`detach phone ${asTenant}`)).toMatchObject({ status: 0, stderr: "" })
    expect(one.ovl("endpoint ls -q --tenant blue")).toBe("")
    expect(one.ovl("endpoint ls -q")).toBe("phone\ntablet\nweb")
  })

  testUnless(NO_ETCD)("a backup of a cluster on etcd brings its clients into another prefix", async () => {
    const etcd = await TestEtcd.start({ members: [{ host: cluster.outside, address: OUTSIDE_UNDERLAY }] })
    try {
      await start(two, storeAt("/a"))
      const file = attach(one, "phone")
      const backup = await saveBackup(cluster, two)
      await replaceMachine(cluster, one)
      await one.serve({ extra: ["--restore", ...backup, ...storeAt("/b")] })
      await device.connect(file, WEB)
      two.ovl("detach phone")
      await hasNoPeer(one)
    } finally {
      await etcd.close()
    }
  })

  const released = releasedProgram("0.4.0")
  const testWithRelease = testUnless("missing" in released ? released.missing : null)

  testWithRelease("clients of 0.4.0 get into backups by the upgrade", async () => {
    for (const node of [one, two]) node.program = [(released as { path: string }).path]
    await start(two)
    const file = attach(one, "phone")
    attach(two, "tablet")
    await upgradeAllAtOnce([one, two])
    const isStored = (node: TestNode) =>
      one.machine.try(["grep", "-rqF", "-e", nodeKeyOf(node), join(one.dataDir, "store")]).status === 0
    await until(() => [one, two].every(isStored), "the store has both keys")
    const backup = await saveBackup(cluster, one)
    expect(two.try(["backup", "inspect", ...backup]).stderr).toBe("")
    await replaceMachine(cluster, one)
    await one.serve({ extra: ["--restore", ...backup] })
    await device.connect(file, WEB)
  })

  testWithRelease("status names a client whose node's key is in no store and was lost", async () => {
    for (const node of [one, two]) node.program = [(released as { path: string }).path]
    await start(one)
    attach(two, "phone")
    await cluster.powerOff(two)
    rmSync(join(two.dataDir, "wireguard-clients.json"))
    await cluster.powerOn(two)
    await upgradeAllAtOnce([one, two])
    await reports(two, "wireguard_key_lost")
    await device.connect(attach(two, "phone --new-key"), WEB)
    expect(problemsOf(two)).not.toContain("wireguard_key_lost")
  })
})
