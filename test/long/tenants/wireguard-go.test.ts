/** The filter for limited nodes with a current wireguard-go, which merges the UDP packets of a flow where it can. */
import { expect, setDefaultTimeout, test } from "bun:test"
import { PacketSocket } from "../../../src/linux/net/packet-socket.ts"
import type { NetworkView } from "../../../src/model/networks/network.ts"
import { releasedProgram } from "../../compat/released.ts"
import { ovlCommand, type TestNode, withCluster } from "../../support/cluster.ts"
import { ethernet } from "../../support/frames.ts"
import { testUnless } from "../../support/needs.ts"
import { untilPair, wgShow } from "../../support/tunnel.ts"
import { until } from "../../support/wait.ts"
import { describeWithWireguardGo, installWireguardGo } from "../../support/wireguard-go.ts"
import { upgradeAllAtOnce } from "../../compat/replace-program.ts"

setDefaultTimeout(180_000)

const ETH_P_ALL = 3
/** For experiments (IEEE 802). */
const ETHER_TYPE = 0x88b5
const MACS = { from: "06:00:00:00:00:01", to: "06:00:00:00:00:02" }
const FRAMES = 10

const released = releasedProgram("0.3.0")

const deviceIndex = ({ machine }: TestNode) => machine.run("ip -o link show ovl-wg").split(":")[0]

/** `hub` runs `program`, and has a workload of acme and one of beta. `laptop` has not joined. */
function withHub(program: string[], use: (hub: TestNode, laptop: TestNode) => Promise<void>): Promise<void> {
  return withCluster({ nodes: ["hub", "laptop"], start: false }, async (cluster) => {
    const [hub, laptop] = cluster.nodes as [TestNode, TestNode]
    for (const node of cluster.nodes) installWireguardGo(node)
    hub.program = program
    await hub.serve()
    for (const tenant of ["acme", "beta"]) {
      hub.ovl(`tenant create ${tenant}`)
      hub.ovl(`network create red --secure --tenant ${tenant}`)
      hub.ovl(`run -d --network red --tenant ${tenant}`)
    }
    await use(hub, laptop)
  })
}

async function joinLimited(hub: TestNode, laptop: TestNode): Promise<void> {
  await laptop.launch(["join", hub.address, "--token", hub.ovl("token create --limited --tenant acme")])
  laptop.ovl("run -d --network red --tenant acme")
  await untilPair(laptop, hub, "wireguard")
}

/**
 * The laptop sends frames for acme and for beta by turns, while the hub's wireguard-go is stopped and so reads them
 * together. Returns how many of beta's reach its network.
 */
async function framesOfBeta(hub: TestNode, laptop: TestNode): Promise<number> {
  const networkOf = (tenant: string) => hub.get<NetworkView>(`networks/red?tenant=${tenant}`)
  const acme = networkOf("acme")
  const beta = networkOf("beta")
  const open = ({ local }: NetworkView) =>
    PacketSocket.open({ namespace: hub.machine.file(local!.netns), device: "vxlan1", protocol: ETH_P_ALL })
  using ofAcme = open(acme)
  using ofBeta = open(beta)
  const [from, to] = [laptop, hub].map((node) => node.status().tunnel!.address)
  const sender = await laptop.machine.enter(() => Bun.udpSocket({ hostname: from }))
  const send = ({ vni }: NetworkView, text: string) => {
    const header = Buffer.from([8, 0, 0, 0, vni >> 16, (vni >> 8) & 255, vni & 255, 0])
    sender.send(Buffer.concat([header, ethernet(MACS, ETHER_TYPE, Buffer.from(text))]), 4796, to!)
  }
  const sentBytes = () => Number(wgShow(laptop, "transfer")[0]!.split("\t")[2])
  const [, pid] = /ovl-wg\.sock.*pid=(\d+)/.exec(hub.machine.run("ss --unix --listening --processes"))!
  hub.machine.sh(`kill -STOP ${pid}`)
  const before = sentBytes()
  const payload = "a frame".padEnd(1_000)
  for (let round = 0; round < FRAMES; round++) for (const network of [acme, beta]) send(network, payload)
  send(acme, "the end")
  await until(() => sentBytes() > before + 2 * FRAMES * payload.length, "the frames are sent")
  hub.machine.sh(`kill -CONT ${pid}`)
  sender.close()
  await until(() => count(ofAcme, "the end") > 0, "the last frame of acme arrives")
  return count(ofBeta, "a frame")
}

function count(socket: PacketSocket, text: string): number {
  let found = 0
  for (let frame = socket.receive(); frame !== null; frame = socket.receive())
    if (Buffer.from(frame.bytes).includes(text)) found++
  return found
}

describeWithWireguardGo("a current wireguard-go", () => {
  test("passes no frame of another tenant among those of a limited node's own", () =>
    withHub(ovlCommand(), async (hub, laptop) => {
      await joinLimited(hub, laptop)
      expect(await framesOfBeta(hub, laptop)).toBe(0)
      hub.ovl("node update laptop --access limited --tenant acme --tenant beta")
      expect(await framesOfBeta(hub, laptop)).toBe(FRAMES)
    }))

  const withRelease = testUnless("missing" in released ? released.missing : null)
  const old = "path" in released ? [released.path] : []

  withRelease("that 0.3.0 has started is kept until the first limited node joins", () =>
    withHub(old, async (hub, laptop) => {
      const index = deviceIndex(hub)
      await upgradeAllAtOnce([hub])
      await until(() => hub.status().tunnel !== undefined, "the tunnel is adopted")
      expect(deviceIndex(hub)).toBe(index)
      await joinLimited(hub, laptop)
      expect(await framesOfBeta(hub, laptop)).toBe(0)
    }),
  )

  withRelease("that 0.3.0 has started and that cannot be replaced loses its limited peer, until it can", () =>
    withHub(old, async (hub, laptop) => {
      laptop.program = old
      await joinLimited(hub, laptop)
      installWireguardGo(hub, "/dev/null")
      await upgradeAllAtOnce([hub, laptop])
      await until(() => hub.status().health === "degraded", "the status says so")
      const message = expect.stringContaining("ovl-wg refuses limited nodes")
      expect(hub.status().problems).toContainEqual(expect.objectContaining({ code: "tunnel_failed", message }))
      expect(wgShow(hub, "peers")).toEqual([""])
      hub.machine.run(`umount ${Bun.which("wireguard-go")}`)
      await until(() => hub.status().tunnel !== undefined, "the device is replaced", 60_000)
      await untilPair(laptop, hub, "wireguard")
      expect(await framesOfBeta(hub, laptop)).toBe(0)
      expect(hub.status().health).toBe("ok")
    }),
  )
})
