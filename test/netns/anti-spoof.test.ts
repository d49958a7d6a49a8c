/** The table `bridge ovl` on the real kernel: created, compared, changed and removed. */
import { expect, test } from "bun:test"
import {
  changeAntiSpoofPorts,
  antiSpoofTableMatches,
  removeAntiSpoofTable,
  writeAntiSpoofTable,
} from "../../src/kernel/anti-spoof/table.ts"
import { PacketSocket } from "../../src/linux/net/packet-socket.ts"
import type { AntiSpoofPort, AntiSpoofState } from "../../src/model/kernel/firewall.ts"
import { ethernet, ipv4, tagged, udp } from "../support/frames.ts"
import { describeAsRoot, notInstalled, testUnless } from "../support/needs.ts"
import { hostsOfGroup } from "../support/host.ts"
import { until } from "../support/wait.ts"

const port = (number: number): AntiSpoofPort => ({
  device: `veth${number}`,
  mac: `02:42:0a:41:0a:${number.toString(16).padStart(2, "0")}`,
  addresses: [`10.65.10.${number}`, `fd00:65:10::${number}`],
})
const overlay = (ports: AntiSpoofPort[], allowSpoof = false): AntiSpoofState => {
  return { place: "overlay", gateways: ["10.65.10.1", "fd00:65:10::1"], allowSpoof, ports }
}

describeAsRoot("the anti-spoof table", () => {
  const startHost = hostsOfGroup()

  test("matches after it was written, and detects added and removed ports", async () => {
    const { netns: path } = await startHost("guard")
    const states: AntiSpoofState[] = [
      overlay([port(2), port(3)]),
      overlay([port(2)], true),
      { place: "egress", ports: [port(2)] },
    ]
    for (const state of states) {
      expect(antiSpoofTableMatches(path, state)).toBe(false)
      writeAntiSpoofTable(path, state)
      expect(antiSpoofTableMatches(path, state)).toBe(true)
      changeAntiSpoofPorts(path, [port(2)], [port(9)])
      expect(antiSpoofTableMatches(path, state)).toBe(false)
      changeAntiSpoofPorts(path, [port(9)], [port(2)])
      expect(antiSpoofTableMatches(path, state)).toBe(true)
      expect(antiSpoofTableMatches(path, { ...state, ports: [] })).toBe(false)
    }
    expect(removeAntiSpoofTable(path)).toBe(true)
    expect(removeAntiSpoofTable(path)).toBe(false)
    expect(() => changeAntiSpoofPorts(path, [], [port(2)])).toThrow("nf_tables")
  })

  testUnless(notInstalled("nft"))("nft shows its sets as names, MACs and addresses", async () => {
    const namespace = await startHost("shown")
    writeAntiSpoofTable(namespace.netns, overlay([port(2)]))
    const shown = namespace.run("nft list table bridge ovl")
    expect(shown.match(/(?<=elements = ).*/g)).toEqual([
      '{ "veth2" }',
      '{ "veth2" . 02:42:0a:41:0a:02 }',
      '{ "veth2" . 02:42:0a:41:0a:02 . 10.65.10.2 }',
      '{ "veth2" . 02:42:0a:41:0a:02 . 0xfd00006500100000 . 0x2 }',
    ])
  })

  test("holds a thousand ports with all their addresses", async () => {
    const { netns: path } = await startHost("many")
    const ports = Array.from({ length: 1000 }, (_, i) => ({
      device: `veth${i}`,
      mac: `02:42:0a:41:${(i >> 8).toString(16).padStart(2, "0")}:${(i & 255).toString(16).padStart(2, "0")}`,
      addresses: [`10.65.${i >> 8}.${i & 255}`, `fd00:65:10::${i + 2}`, `fe80::${i + 2}`],
    }))
    writeAntiSpoofTable(path, overlay(ports))
    expect(antiSpoofTableMatches(path, overlay(ports))).toBe(true)
    expect(antiSpoofTableMatches(path, overlay(ports.slice(1)))).toBe(false)
  })

  test("drops frames with a VLAN tag, even from the port's own addresses", async () => {
    const [bridge, one, two] = await Promise.all([startHost("bridge"), startHost("one"), startHost("two")])
    bridge.run("ip link add br0 type bridge")
    for (const [number, workload] of [
      [2, one],
      [3, two],
    ] as const) {
      const { device, mac } = port(number)
      bridge.connect(device, workload, `eth0 address ${mac}`)
      bridge.run(`ip link set ${device} master br0`)
    }
    bridge.run("ip link set br0 up")
    writeAntiSpoofTable(bridge.netns, overlay([port(2), port(3)]))
    using sender = PacketSocket.open({ namespace: one.netns, device: "eth0" })
    using receiver = PacketSocket.open({ namespace: two.netns, device: "eth0", promiscuous: true })
    const ends = { from: port(2).mac, to: port(3).mac }
    const packet = (text: string) => ipv4("10.65.10.2", "10.65.10.3", 17, udp(9, text))
    const received: Buffer[] = []
    const hasReceived = (text: string) => {
      received.push(...receiver.drain(1000).map(({ bytes }) => Buffer.from(bytes)))
      return received.some((bytes) => bytes.includes(text))
    }
    let markers = 0
    /** Sends plain frames until one arrives. It arrives behind all frames that were sent before it. */
    const passMarker = () => {
      const marker = `marker ${++markers}.`
      return until(() => {
        sender.send(ethernet(ends, 0x0800, packet(marker)))
        return hasReceived(marker)
      }, "a plain frame arrives")
    }
    const arrives = async (text: string, frame: Buffer) => {
      sender.send(frame)
      await passMarker()
      return hasReceived(text)
    }
    await passMarker()
    expect(await arrives("tagged", tagged(ends, 0x0800, packet("tagged")))).toBe(false)
    const provider = tagged(ends, 0x0800, packet("provider"))
    provider.writeUInt16BE(0x88a8, 12)
    expect(await arrives("provider", provider)).toBe(false)
    removeAntiSpoofTable(bridge.netns)
    expect(await arrives("tagged", tagged(ends, 0x0800, packet("tagged")))).toBe(true)
  })

  test("does not match in a missing namespace", () => {
    expect(antiSpoofTableMatches("/run/netns/none", overlay([]))).toBe(false)
  })
})
