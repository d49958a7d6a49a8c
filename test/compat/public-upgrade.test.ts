/** The upgrade of a cluster with public addresses that sends unencrypted VXLAN, because 0.5.0 has founded it. */
import { expect, setDefaultTimeout, test } from "bun:test"
import { CHECK_UPGRADE } from "../../scripts/packaging/contents.ts"
import { availableImplementation } from "../../src/kernel/tunnel/wireguard.ts"
import { ovlCommand, type TestCluster, type TestNode, withCluster } from "../support/cluster.ts"
import { requireRelease } from "../support/harness.ts"
import { testUnless } from "../support/needs.ts"
import { shareNetwork, usePublicAddresses } from "../support/public-hosts.ts"
import { dropInput, hideWireguard, PingStream, SECRET, UnderlayTap, untilPair } from "../support/tunnel.ts"
import { describeWithRelease } from "./describe-release.ts"
import { LAST_RELEASE } from "./released.ts"
import { restartAs } from "./replace-program.ts"

setDefaultTimeout(240_000)

/** Returns what `ovl install` and the packages' script say on the node about the tunnel, and whether they refuse. */
function verdicts({ machine, program }: TestNode, config = "") {
  machine.sh(`echo '${config}' >/etc/ovl/config.yaml`)
  const verdictOf = (words: string[]) => {
    const { status, stderr } = machine.try(words)
    return `${status === 0 ? "passed" : "refused"}: ${/WireGuard is missing on \w+|its MTU is fixed|UDP port 4794 of \w+/.exec(stderr) ?? ""}`
  }
  return [
    verdictOf([...ovlCommand(), "install", "serve", "--dry-run"]),
    verdictOf(["env", `program=${program[0]}`, "sh", "-c", CHECK_UPGRADE]),
  ]
}

const both = (verdict: string) => [verdict, verdict]

describeWithRelease(LAST_RELEASE)(`public hosts of ${LAST_RELEASE} that send clear text`, (path) => {
  function withOldCluster(use: (a: TestNode, b: TestNode, cluster: TestCluster) => Promise<void>): Promise<void> {
    return withCluster({ nodes: ["a", "b"], start: false }, async (cluster) => {
      const [a, b] = cluster.nodes as [TestNode, TestNode]
      usePublicAddresses(cluster)
      for (const node of [a, b]) node.program = [requireRelease("0.5.0")]
      await a.serve()
      await b.join(a)
      await shareNetwork([a, b])
      for (const node of [a, b]) await restartAs(node, [path])
      await untilPair(a, b, "vxlan")
      for (const { machine } of [a, b]) machine.sh("cp -a /etc /run/etc; mount --bind /run/etc /etc; mkdir -p /etc/ovl")
      await use(a, b, cluster)
    })
  }

  /** Upgrades the client under traffic, and then the server. Expects no clear text from the first upgrade on. */
  async function expectEncrypted(a: TestNode, b: TestNode, cluster: TestCluster, wanted: string): Promise<void> {
    const tap = await UnderlayTap.start(cluster)
    const stream = new PingStream(a, "a", "b", { perSecond: 20 })
    await stream.flows()
    expect(await tap.contains(SECRET)).toBe(true)
    for (const node of [b, a]) {
      await restartAs(node, ovlCommand())
      await untilPair(a, b, wanted)
      await stream.flows()
      if (node === b) await tap.forget()
    }
    await stream.stop()
    expect({ isClear: await tap.contains(SECRET), mtu: a.network("red").mtu }).toEqual({ isClear: false, mtu: 1390 })
  }

  test("move to the tunnel with the first upgraded node", () =>
    withOldCluster(async (a, b, cluster) => {
      expect(verdicts(b)).toEqual(both("passed: "))
      await expectEncrypted(a, b, cluster, "wireguard")
    }))

  test("get a warning and a TLS link if the tunnel's port is closed, and a refusal with --no-fallback", () =>
    withOldCluster(async (a, b, cluster) => {
      for (const node of [a, b]) dropInput(node, "-p udp --dport 4794:4795")
      expect(verdicts(b, "fallback: false")).toEqual(both("refused: UDP port 4794 of a"))
      expect(verdicts(b)).toEqual(both("passed: UDP port 4794 of a"))
      await expectEncrypted(a, b, cluster, "tls a")
    }))

  testUnless(availableImplementation() === "kernel" ? "the kernel's WireGuard cannot be hidden" : null)(
    "are refused if either lacks WireGuard, unless they accept clear text",
    () =>
      withOldCluster(async (a, b) => {
        hideWireguard(b)
        for (const node of [a, b]) expect(verdicts(node)).toEqual(both("refused: WireGuard is missing on b"))
        expect(verdicts(a, "prefer-tunnel: false")).toEqual(both("passed: "))
      }),
  )

  test("get a warning if a fixed MTU keeps their WireGuard from being checked", () =>
    withOldCluster(async (a, b) => {
      for (const node of [a, b]) node.ovl(`rm --force ${node.name}`)
      a.ovl("network rm red")
      a.ovl("network create red --mtu 1450")
      for (const node of [a, b]) node.ovl(`run -d --network red --name ${node.name}`)
      await untilPair(a, b, "vxlan")
      expect(verdicts(a)).toEqual(both("passed: its MTU is fixed"))
    }))
})
