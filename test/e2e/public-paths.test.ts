/** Networks without `--secure` between two hosts: when their traffic is encrypted, and when it stops instead. */
import { expect, test } from "bun:test"
import { availableImplementation } from "../../src/kernel/tunnel/wireguard.ts"
import type { DoctorView } from "../../src/model/diagnostics/doctor.ts"
import { type TestNode, withCluster } from "../support/cluster.ts"
import { describeAsRoot, testUnless } from "../support/needs.ts"
import { shareNetwork, untilDegraded, usePublicAddresses } from "../support/public-hosts.ts"
import { dropInput, hideWireguard, PingStream, pings, SECRET, UnderlayTap, untilPair } from "../support/tunnel.ts"

interface Setup {
  isPublic: boolean
  /** The options of both daemons. */
  extra?: string[]
  prepare?: (b: TestNode) => void
}

function withPair(setup: Setup, use: (a: TestNode, b: TestNode, tap: UnderlayTap) => Promise<void>): Promise<void> {
  return withCluster({ nodes: ["a", "b"], start: false }, async (cluster) => {
    const [a, b] = cluster.nodes as [TestNode, TestNode]
    if (setup.isPublic) usePublicAddresses(cluster)
    setup.prepare?.(b)
    const tap = await UnderlayTap.start(cluster)
    await a.serve(setup)
    await b.join(a, setup)
    await shareNetwork([a, b])
    await use(a, b, tap)
  })
}

/** Sends a marked ping that fills the network's MTU, and returns what the underlay shows. */
async function observe(a: TestNode, _b: TestNode, tap: UnderlayTap) {
  const { mtu } = a.network("red")
  const passes = pings(a, "a", "b", { mtu })
  return { mtu, passes, isClear: await tap.contains(SECRET) }
}

const closeVxlan = ({ machine }: TestNode) => void machine.run("iptables -A INPUT -i eth0 -p udp --dport 4789 -j DROP")

const ENCRYPTED = { mtu: 1390, passes: true, isClear: false }
const PLAIN = { mtu: 1450, passes: true, isClear: true }

describeAsRoot("a network without --secure", () => {
  test("is encrypted between public addresses from its first packet, and while a daemon restarts", () =>
    withPair({ isPublic: true }, async (a, b, tap) => {
      expect(await observe(a, b, tap)).toEqual(ENCRYPTED)
      await a.stop("SIGKILL")
      expect(pings(b, "b", "a")).toBe(true)
      await a.serve()
      expect(await observe(a, b, tap)).toEqual(ENCRYPTED)
    }))

  test("stays plain between private addresses, until one node prefers the tunnel", () =>
    withPair({ isPublic: false }, async (a, b, tap) => {
      expect(await observe(a, b, tap)).toEqual(PLAIN)
      expect(a.status().tunnel).toBeUndefined()
      await b.resume({ env: { OVL_PREFER_TUNNEL: "true" } })
      await untilPair(a, b, "wireguard")
      expect(await observe(a, b, tap)).toMatchObject({ mtu: 1390, passes: true })
    }))

  test("is encrypted with --no-fallback too, and doctor checks the tunnel's port instead of VXLAN's", () =>
    withPair({ isPublic: true, extra: ["--no-fallback"], prepare: closeVxlan }, async (a, b, tap) => {
      expect(await observe(a, b, tap)).toEqual(ENCRYPTED)
      const { checks } = JSON.parse(b.try("doctor --json").stdout) as DoctorView
      expect(checks.filter(({ name }) => /^(way|clock|firewall)\b/.test(name))).toMatchObject([
        { level: "ok", name: "firewall" },
        { level: "ok", name: "clock" },
        { level: "ok", detail: "WireGuard passes on UDP port 4794" },
      ])
    }))

  test("stops while the tunnel has no path, and both nodes name the port", () =>
    withPair({ isPublic: true, extra: ["--no-fallback"] }, async (a, b, tap) => {
      expect(await observe(a, b, tap)).toEqual(ENCRYPTED)
      const stream = new PingStream(a, "a", "b", { perSecond: 10 })
      const rules = [a, b].map((node) => dropInput(node, "-p udp --dport 4794"))
      for (const node of [a, b]) await untilDegraded(node, "4794")
      for (const open of rules) open()
      expect(await stream.stop()).not.toEqual([])
      expect(await observe(a, b, tap)).toEqual(ENCRYPTED)
    }))

  test("is unencrypted between public addresses if both nodes have --no-prefer-tunnel", () =>
    withPair({ isPublic: true, extra: ["--no-prefer-tunnel"] }, async (a, b, tap) => {
      expect(await observe(a, b, tap)).toEqual(PLAIN)
    }))

  test("is encrypted although one node has --no-prefer-tunnel, if the other prefers the tunnel", () =>
    withPair({ isPublic: true }, async (a, b, tap) => {
      await b.resume({ extra: ["--no-prefer-tunnel"] })
      expect(await observe(a, b, tap)).toEqual(ENCRYPTED)
    }))

  testUnless(availableImplementation() === "kernel" ? "the kernel's WireGuard cannot be hidden" : null)(
    "carries nothing to or from a public host without WireGuard, and both nodes name the package",
    () =>
      withPair({ isPublic: true, prepare: hideWireguard }, async (a, b, tap) => {
        const passes = [pings(a, "a", "b", { waitSeconds: 1 }), pings(b, "b", "a", { waitSeconds: 1 })]
        for (const node of [a, b]) await untilDegraded(node, "wireguard-go")
        expect({ passes, isClear: await tap.contains(SECRET) }).toEqual({ passes: [false, false], isClear: false })
      }),
  )
})
