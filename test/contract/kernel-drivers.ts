/** The contracts of the parts of `Kernel`: tunnel, guests, the edge, diagnostics and packet sockets. */
import { describe, expect, test } from "bun:test"
import { generateKeyPairSync } from "node:crypto"
import type { Kernel } from "../../src/kernel/kernel.ts"
import { isErrno } from "../../src/linux/errno.ts"
import { HOST_NAMESPACE } from "../../src/model/kernel/dataplane.ts"
import { GUEST_DEVICE, type GuestState, guestVethName, tapNamespace } from "../../src/model/endpoints/guest.ts"
import { TUNNEL_DEVICE } from "../../src/model/tunnel/addresses.ts"
import { compileFilter } from "../../src/packets/filter/compile.ts"
import { type Obstacle, testUnless } from "../support/needs.ts"
import { edgeContract } from "./kernel-edge.ts"

const WORKLOAD = "/run/netns/w1"
const TAP_NAMESPACE = tapNamespace("vm1")
const ALL_FRAMES = compileFilter(null, 256)

/** The kernel's host has the empty namespace WORKLOAD. */
export function driversContract(kernelOf: () => Kernel, noWireguard: Obstacle): void {
  describe("tunnel", () => tunnelContract(kernelOf, noWireguard))
  describe("guests", () => guestsContract(kernelOf))
  describe("edge", () => edgeContract(kernelOf))
  describe("diagnostics", () => diagnosticsContract(kernelOf))
  describe("packet sockets", () => socketsContract(kernelOf))
}

/** Creates TAP_NAMESPACE, and gives it or WORKLOAD the interface eth0, 10.9.0.2/24. The other one gets the bridge. */
function addInterface(kernel: Kernel, ns: string): void {
  const common = { ns: ns === TAP_NAMESPACE ? WORKLOAD : TAP_NAMESPACE, mtu: 1400, alias: "test" }
  const peer = { ns, name: "eth0", mac: "02:00:00:00:00:03" }
  kernel.apply(
    [
      { op: "netns-add", ns: TAP_NAMESPACE },
      { op: "bridge-add", ...common, name: "br9", mac: "02:00:00:00:00:01" },
      { op: "veth-add", ...common, name: "port9", mac: "02:00:00:00:00:02", index: 9_000, master: "br9", peer },
      { op: "link-set", ns, name: "eth0", up: true },
      { op: "addr-add", ns, name: "eth0", address: "10.9.0.2/24" },
      { op: "route-replace", ns, name: "eth0", dst: "default", via: "10.9.0.1" },
    ],
    "all-or-nothing",
  )
}

function newKey(): string {
  return generateKeyPairSync("x25519")
    .publicKey.export({ type: "spki", format: "der" })
    .subarray(-32)
    .toString("base64")
}

function tunnelContract(kernelOf: () => Kernel, noWireguard: Obstacle): void {
  test("containment is written once, and removed by a purge", () => {
    const { tunnel } = kernelOf()
    expect(tunnel.contain()).not.toEqual([])
    expect(tunnel.contain()).toEqual([])
    const senders = { unlimited: ["247.110.0.2"], limited: [] }
    expect([tunnel.filterSenders(senders).length, tunnel.filterSenders(senders).length]).toEqual([1, 0])
    kernelOf().purge()
    expect(tunnel.remove()).toEqual([])
  })

  testUnless(noWireguard)("a device keeps its settings and peers until it is removed", async () => {
    const { tunnel } = kernelOf()
    const device = await tunnel.ensureDevice(TUNNEL_DEVICE)
    expect(tunnel.implementation()).toBe(device.implementation)
    const settings = { mtu: 1400, forwarding: false, addresses: ["10.8.0.1/32"], routes: [] }
    expect(device.ensureSettings(settings)).toEqual([`link ${TUNNEL_DEVICE}`])
    expect(device.ensureSettings(settings)).toEqual([])
    const kept = { publicKey: newKey(), endpoint: "192.168.1.52:4790" }
    const gone = { publicKey: newKey() }
    await device.configure({ port: 4799, peers: [{ ...kept, allowedIps: ["10.8.0.2/32"] }, gone] })
    const change = { publicKey: kept.publicKey, endpoint: null, allowedIps: ["10.8.0.3/32"] }
    await device.configure({ peers: [change, { ...gone, remove: true }] })
    const again = await tunnel.ensureDevice(TUNNEL_DEVICE)
    expect(again.index).toBe(device.index)
    expect(await again.read()).toMatchObject({ port: 4799, peers: [{ ...change, ...kept, lastHandshake: 0 }] })
    expect(kernelOf().inventory().links).toEqual([TUNNEL_DEVICE])
    expect(tunnel.remove()).toEqual([`link ${TUNNEL_DEVICE}`])
    expect(await tunnel.removeDevice(TUNNEL_DEVICE)).toBe(false)
  })

  test("another program's device is neither used nor removed", async () => {
    const kernel = kernelOf()
    const bridge = { ns: HOST_NAMESPACE, name: TUNNEL_DEVICE }
    kernel.apply([{ op: "bridge-add", ...bridge, mac: "02:00:00:00:00:01", mtu: 1500, alias: "theirs" }], "best-effort")
    await expect(kernel.tunnel.ensureDevice(TUNNEL_DEVICE)).rejects.toMatchObject({ code: "tunnel_failed" })
    expect(await kernel.tunnel.removeDevice(TUNNEL_DEVICE)).toBe(false)
    kernel.apply([{ op: "link-del", ...bridge }], "best-effort")
  })

  test("a contained subnet is reached by its interface only, never by the default route", () => {
    const { tunnel, diagnostics } = kernelOf()
    addInterface(kernelOf(), WORKLOAD)
    for (const ns of [WORKLOAD, WORKLOAD, "/run/netns/gone"]) tunnel.containSubnets(ns, ["10.9.0.0/24", "10.7.0.0/24"])
    const devices = () =>
      ["10.9.0.7", "10.7.0.7", "10.6.0.7"].map((to) => diagnostics.route(WORKLOAD, to, null)?.device)
    expect(devices()).toEqual(["eth0", undefined, "eth0"])
    for (const ns of [WORKLOAD, WORKLOAD, "/run/netns/gone"]) tunnel.admitSubnets(ns, ["10.7.0.0/24"], "overlapping")
    expect(devices()).toEqual(["eth0", undefined, "eth0"])
  })

  test("a wider subnet that a workload joins is reached, whether a route or rules contain a part of it", () => {
    const kernel = kernelOf()
    const { tunnel, diagnostics } = kernel
    addInterface(kernel, WORKLOAD)
    tunnel.containSubnets(WORKLOAD, ["10.7.1.0/24", "10.7.2.0/24", "10.6.0.0/24"])
    tunnel.admitSubnets(WORKLOAD, ["10.7.2.0/24"], "overlapping")
    tunnel.admitSubnets(WORKLOAD, ["10.7.0.0/16"], "wider")
    const sources = () =>
      ["10.7.1.7", "10.7.2.7", "10.6.0.7"].map((to) => diagnostics.route(WORKLOAD, to, null)?.source)
    expect(sources()).toEqual([undefined, undefined, undefined])
    kernel.apply([{ op: "addr-add", ns: WORKLOAD, name: "eth0", address: "10.7.0.2/16" }], "all-or-nothing")
    expect(sources()).toEqual(["10.7.0.2", "10.7.0.2", undefined])
    tunnel.containSubnets(WORKLOAD, ["10.7.1.0/24", "10.7.2.0/24"], true)
    expect(sources()).toEqual(["10.7.0.2", "10.7.0.2", undefined])
  })
}

const GUEST: GuestState = {
  endpointId: "a".repeat(64),
  tap: "vm1",
  uid: 0,
  overlayDevice: "eth0",
  egressDevice: null,
  mac: "02:00:00:00:00:03",
  gatewayMac: "02:00:00:00:00:04",
  hostname: "vm1",
  mtu: 1400,
  searchDomains: [],
  networkNamespace: TAP_NAMESPACE,
  egressMtu: 1500,
  hasDhcp: true,
  allowSpoof: false,
  multicast: false,
  ipv4: {
    address: "10.9.0.2",
    subnet: "10.9.0.0/24",
    gateway: "10.9.0.1",
    otherSubnets: [],
    nameServer: null,
    router: null,
    hasEgress: false,
  },
  ipv6: null,
}

function guestsContract(kernelOf: () => Kernel): void {
  test("a guest is created once, repaired, and removed with its tap namespace", () => {
    const kernel = kernelOf()
    const { guests } = kernel
    addInterface(kernel, TAP_NAMESPACE)
    guests.requireFreeTap("vm1")
    expect(guests.ensure(GUEST)).toContain("link vm1")
    expect(guests.ensure(GUEST)).toEqual([])
    expect(() => guests.requireFreeTap("vm1")).toThrow(expect.objectContaining({ code: "tap_taken" }))
    kernel.apply([{ op: "link-del", ns: HOST_NAMESPACE, name: "vm1" }], "best-effort")
    expect(guests.ensure(GUEST)).toContain("link vm1")
    expect(kernel.observeInterface(HOST_NAMESPACE, "vm1")).toMatchObject({ up: true, mtu: 1400 })
    for (const ns of [TAP_NAMESPACE, "/run/netns/gone"]) guests.releaseNetwork(ns)
    expect(guests.remove((tap) => tap === "vm2")).toEqual([])
    const removed = guests.remove((tap) => tap === "vm1")
    expect(removed.sort()).toEqual([
      `link ${guestVethName(GUEST.endpointId)}`,
      "link vm1",
      `namespace ${TAP_NAMESPACE}`,
    ])
    expect(kernel.identify(TAP_NAMESPACE)).toBeNull()
  })

  test("a guest needs the endpoint's interface, and a purge removes its tap namespace", () => {
    const kernel = kernelOf()
    kernel.apply([{ op: "netns-add", ns: TAP_NAMESPACE }], "all-or-nothing")
    expect(() => kernel.guests.ensure(GUEST)).toThrow(expect.objectContaining({ code: "tap_failed" }))
    expect(kernel.purge()).toContain(`namespace ${TAP_NAMESPACE}`)
  })
}

function diagnosticsContract(kernelOf: () => Kernel): void {
  test("routes and neighbours are those of the namespace", () => {
    const kernel = kernelOf()
    const { diagnostics } = kernel
    expect(diagnostics.route(WORKLOAD, "10.9.0.7", null)).toBeNull()
    addInterface(kernel, WORKLOAD)
    const onLink = { device: "eth0", via: null, source: "10.9.0.2", mtu: 1400 }
    expect(diagnostics.route(WORKLOAD, "10.9.0.7", null)).toEqual(onLink)
    expect(diagnostics.route(WORKLOAD, "10.6.0.7", null)).toEqual({ ...onLink, via: "10.9.0.1" })
    const row = { ip: "10.9.0.7", mac: "02:00:00:00:00:07" }
    kernel.apply([{ op: "neigh-replace", ns: WORKLOAD, name: "eth0", ...row }], "best-effort")
    expect(diagnostics.neighbours(WORKLOAD).filter(({ ip }) => ip.startsWith("10."))).toEqual([row])
  })

  test("sysctls are those of the namespace", () => {
    const kernel = kernelOf()
    const key = "net.ipv4.ip_forward"
    for (const value of ["1", "0"]) {
      kernel.apply([{ op: "sysctl", ns: WORKLOAD, key, value, remember: false }], "best-effort")
      expect(kernel.diagnostics.sysctl(WORKLOAD, key)).toBe(value)
    }
  })

  test("an empty namespace has no listeners, and a missing one no trace", () => {
    const { diagnostics } = kernelOf()
    expect(diagnostics.listeningPorts(WORKLOAD)).toEqual([])
    expect(diagnostics.listeningProcesses("tcp", 4799)).toEqual([])
    expect(diagnostics.traceRules("/run/netns/gone", "ovl-trace", [])).toBeNull()
  })
}

function socketsContract(kernelOf: () => Kernel): void {
  test("a bound UDP port receives, and cannot be bound again", async () => {
    const { sockets } = kernelOf()
    const received = Promise.withResolvers<string>()
    const socket = await sockets.bindUdp("127.0.0.1", 4799, (bytes, from) => received.resolve(`${bytes} from ${from}`))
    const refusal = await sockets.bindUdp("127.0.0.1", 4799, () => {}).catch((error: unknown) => error)
    expect(isErrno(refusal, "EADDRINUSE")).toBe(true)
    sockets.sendUdp("127.0.0.1", "127.0.0.1", 4799, Buffer.from("hello"))
    expect(await received.promise).toBe("hello from 127.0.0.1")
    socket.close()
  })

  test("a sent frame is captured with its device and direction", () => {
    const kernel = kernelOf()
    const { sockets } = kernel
    addInterface(kernel, TAP_NAMESPACE)
    kernel.guests.ensure(GUEST)
    expect(sockets.captureFrames("/run/netns/gone", ALL_FRAMES)).toBeNull()
    const capture = sockets.captureFrames(TAP_NAMESPACE, ALL_FRAMES)!
    const options = { ns: TAP_NAMESPACE, filter: ALL_FRAMES, bufferBytes: 65_536, onFrame() {}, onFailed() {} }
    expect(() => sockets.listenFrames({ ...options, device: "nothing" })).toThrow("ENODEV")
    const listener = sockets.listenFrames({ ...options, device: GUEST_DEVICE })
    const frame = Buffer.alloc(60, 0x88)
    listener.send(frame)
    const seen = capture.drain(100).filter(({ bytes }) => frame.equals(bytes))
    expect(seen.map((each) => [capture.interfaceName(each.interfaceIndex), each.outgoing])).toEqual([
      [GUEST_DEVICE, true],
    ])
    listener.close()
    capture.close()
  })
}
