/** A WireGuard client is a credential: backups keep it, its node's key stays secret, and its access can be ended. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { readFileSync } from "node:fs"
import { join } from "node:path"
import { replaceMachine, saveBackup } from "../support/backups.ts"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { describeUnless, NOT_ROOT } from "../support/needs.ts"
import { requestSync } from "../support/socket-request.ts"
import { until } from "../support/wait.ts"
import { NO_WG_QUICK, nodeKeyOf, peersOf, settingOf, WireguardDevice } from "../support/wireguard-device.ts"

const WEB = "10.65.10.10"
const OWN_READS = ["endpoints", "networks", "nodes", "status", "history", "export"]
const READS = ["/v1/kv/?recurse", "/metrics", ...OWN_READS.map((each) => `/api/v1/${each}`)]

describeUnless(NOT_ROOT, NO_WG_QUICK)("the access of WireGuard clients", () => {
  let cluster: TestCluster
  let server: TestNode
  let other: TestNode
  let device: WireguardDevice
  let file: string
  const attach = (node: TestNode, words: string) => node.ovl(`attach --network red --wireguard ${words}`)

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"] })
    ;[server, other] = cluster.nodes as [TestNode, TestNode]
    device = await WireguardDevice.start(cluster, "device")
    server.ovl("network create red --subnet 10.65.10.0/24")
    other.machine.run("ip netns add web")
    other.ovl(`attach --network red --netns web --name web --ip ${WEB}`)
    file = attach(server, "phone")
  })
  afterAll(() => cluster.close())

  test("the node's key is in the store, but in no read or log, and not on another node's disk", () => {
    const key = nodeKeyOf(server)
    const snapshot = join(cluster.scratch, "snapshot")
    other.ovl(`snapshot save ${snapshot}`)
    const texts = new Map([["snapshot", readFileSync(snapshot, "latin1")]])
    for (const node of [server, other]) {
      const { name, machine, daemon } = node
      texts.set(`${name} events`, node.ovl("events --json"))
      texts.set(`${name} log`, daemon!.stderr)
      for (const path of READS) {
        const { status, body } = requestSync(machine.file("/run/ovl/ovl.sock"), "GET", path)
        expect({ path, status }).toEqual({ path, status: 200 })
        texts.set(
          `${name} ${path}`,
          body.replace(/"Value": ?"(.*?)"/g, (_, value) => atob(value)),
        )
      }
    }
    expect([...texts.keys()].filter((name) => texts.get(name)!.includes(key))).toEqual([])
    const filesWithKey = ({ machine, dataDir }: TestNode) =>
      machine.try(["grep", "-rlF", "-D", "skip", "-e", key, dataDir, "/run/ovl"]).stdout
    expect(filesWithKey(server)).toContain("/store/")
    expect(filesWithKey(other)).toBe("")
  })

  test("a client gets a new key and other labels at its address", async () => {
    const first = attach(other, "laptop --label admin=yes --label role=guest")
    const repeated = other.try("attach --network red --wireguard laptop --label role=guest")
    expect(repeated.stderr).toContain("laptop keeps its labels admin")
    const formerKey = other.endpoint("laptop").owner!.id
    const second = attach(other, "laptop --new-key --label role=guest")
    expect(settingOf(second, "Address")).toBe(settingOf(first, "Address")!)
    expect(server.endpoint("laptop").labels).toEqual({ role: "guest" })
    expect(peersOf(other)).not.toContain(formerKey)
    await device.connect(second, WEB)
  })

  test("a backup brings a client to a new machine, and status names it, since it was detached meanwhile", async () => {
    const backup = await saveBackup(cluster, server)
    expect(server.ovl(["backup", "inspect", ...backup])).toMatch(/^wireguard .*phone \(on n1\)/m)
    other.ovl("detach phone")
    await until(() => peersOf(server).length === 0, "the detach from another node has removed the peer")
    await replaceMachine(cluster, server)
    await server.serve({ extra: ["--restore", ...backup] })
    await device.connect(file, WEB)
    const restored = server.status().problems.filter(({ code }) => code === "access_restored")
    expect(restored.map(({ message }) => message).join()).toMatch(/WireGuard clients: .*phone \(on n1\)/)
  })

  test("a removed node stops serving its clients", async () => {
    attach(other, "tablet")
    expect(peersOf(other)).not.toEqual([])
    expect(server.try("node rm n2").stderr).toContain("WireGuard client tablet on n2")
    await until(() => peersOf(other).length === 0, "the removed node has no peer")
  })
})
