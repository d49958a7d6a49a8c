/**
 * The firewall rules on the real kernel: from where VXLAN is accepted, and that rules of other programs stay unchanged.
 */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { withNamespace } from "../../src/linux/namespaces.ts"
import { endpointRecord, NODE_1, NODE_2, networkRecord, nodeRecord, RED } from "../../src/overlay/fixture.ts"
import { describeFirewalls } from "../support/firewalls.ts"
import { NATIVE_RULES } from "../support/native-rules.ts"
import { describeAsRoot, notInstalled, testUnless } from "../support/needs.ts"
import type { ClusterParts } from "./overlay-host.ts"
import { capture, type OverlayLab, startOverlayLab } from "./overlay-lab.ts"
import { becomesTrue, WAIT_TIMEOUT_MS } from "../support/wait.ts"

const OVL_VNI = 256
const FOREIGN_VNI = 999
/** A packet that has not arrived after this time counts as dropped. */
const DROPPED_AFTER_MS = 100
const EGRESS = { ifname: "eth1", ip: "172.18.0.2/16", gateway: "172.18.0.1" }
const W1 = endpointRecord(1, RED, NODE_1, "10.65.10.2/24", { egress: EGRESS })

describeFirewalls("the firewall", ({ prepare, either }) => {
  let lab: OverlayLab

  const parts = (members: number, endpoints = [W1]): ClusterParts => ({
    nodes: [
      nodeRecord(NODE_1, "192.168.1.51"),
      nodeRecord(NODE_2, "192.168.1.52"),
      ...Array.from({ length: members - 2 }, (_, i) =>
        nodeRecord(String(i).padStart(64, "c"), `10.${i >> 7}.7.${2 * (i & 127) + 1}`),
      ),
    ],
    networks: [networkRecord(RED, 256)],
    endpoints,
  })

  /**
   * Sends a VXLAN packet with a broadcast frame in it from an address that h2 has. True if the frame gets to `target`.
   */
  const inject = async (
    from: string,
    text: string,
    { vni = OVL_VNI, target = lab.h1.namespacePath("w1"), patienceMs = WAIT_TIMEOUT_MS } = {},
  ): Promise<boolean> => {
    const inside = capture(target)
    const ethernet = Buffer.from("ffffffffffff06000000000188b5", "hex")
    const header = Buffer.alloc(8)
    header.writeUInt8(8, 0)
    header.writeUInt32BE(vni * 256, 4)
    const packet = Buffer.concat([header, ethernet, Buffer.from(text.padEnd(60))])
    const socket = await withNamespace(lab.h2.host.netns, () => Bun.udpSocket({ hostname: from }))
    socket.send(packet, 4789, "192.168.1.51")
    const hasArrived = () => inside.frames().some((frame) => frame.readUInt16BE(12) === 0x88b5 && frame.includes(text))
    const arrived = await becomesTrue(hasArrived, patienceMs)
    socket.close()
    inside.close()
    return arrived
  }

  beforeAll(async () => {
    lab = await startOverlayLab()
    prepare(lab.h1.host)
    await lab.h1.addWorkload("w1")
    await lab.h2.shell(
      "ip addr add 192.168.1.99/24 dev eth0; ip addr add 10.1.7.9/32 dev lo; ip addr add 10.1.7.10/32 dev lo",
    )
    await lab.h1.shell("ip route add 10.0.0.0/8 via 192.168.1.52")
  })
  afterAll(() => lab.close())

  test("VXLAN is accepted from members only", async () => {
    await lab.h1.reconcile(NODE_1, parts(2))
    expect(await inject("192.168.1.52", "from a member")).toBe(true)
    expect(await inject("192.168.1.99", "from a stranger", { patienceMs: DROPPED_AFTER_MS })).toBe(false)
  })

  test("VXLAN of other programs on the same port is none of ovl's business", async () => {
    const options = `id ${FOREIGN_VNI} dstport 4789 local 192.168.1.51`
    await lab.h1.shell(`ip link add foreign0 type vxlan ${options}; ip link set foreign0 up`)
    expect(await inject("192.168.1.99", "for another program", { vni: FOREIGN_VNI, target: lab.h1.host.netns })).toBe(
      true,
    )
    await lab.h1.shell("ip link del foreign0")
  })

  test("only the VNIs of ovl's networks are filtered, whatever their gaps", async () => {
    const others = [258, 259, 300].map((vni) => networkRecord(String(vni).padEnd(64, "0"), vni))
    await lab.h1.reconcile(NODE_1, { ...parts(2), networks: [networkRecord(RED, 256), ...others] })
    const foreign = [255, 257, 260, 299, 301]
    const passed: number[] = []
    for (const vni of [255, 257, 258, 259, 260, 299, 300, 301]) {
      await lab.h1.shell(`ip link add foreign0 up type vxlan id ${vni} dstport 4789 local 192.168.1.51`)
      const patienceMs = foreign.includes(vni) ? WAIT_TIMEOUT_MS : DROPPED_AFTER_MS
      if (await inject("192.168.1.99", `for ${vni}`, { vni, target: lab.h1.host.netns, patienceMs })) passed.push(vni)
      await lab.h1.shell("ip link del foreign0")
    }
    expect(passed).toEqual(foreign)
  })

  test("the same in a cluster of hundreds", async () => {
    expect(await inject("10.1.7.9", "not yet a member", { patienceMs: DROPPED_AFTER_MS })).toBe(false)
    expect(await lab.h1.reconcile(NODE_1, parts(500))).toContain("iptables-restore")
    expect(await lab.h1.reconcile(NODE_1, parts(500))).toBe("")
    expect(await inject("192.168.1.52", "from a member")).toBe(true)
    expect(await inject("10.1.7.9", "from a new member")).toBe(true)
    expect(await inject("10.1.7.10", "from its neighbour", { patienceMs: DROPPED_AFTER_MS })).toBe(false)
    expect(await inject("192.168.1.99", "from a stranger", { patienceMs: DROPPED_AFTER_MS })).toBe(false)
    await lab.h1.reconcile(NODE_1, parts(2))
    expect(await lab.h1.shell("nft list set inet ovl nodes4")).not.toContain("10.1.7.9")
  })

  test("a non-empty OVL-USER chain is kept by purge", async () => {
    await lab.h1.reconcile(NODE_1, parts(2))
    const [table, add] = either(
      ["filter", "iptables -A OVL-USER -s 192.0.2.1 -j ACCEPT"],
      ["ovl-filter", "nft add rule ip ovl-filter OVL-USER ip saddr 192.0.2.1 accept"],
    )
    await lab.h1.shell(add)
    await lab.h1.purge()
    expect((await lab.h1.shell("nft list ruleset")).match(/OVL-[\w-]+/g)).toEqual(["OVL-USER"])
    expect(await lab.h1.shell(`nft list chain ip ${table} OVL-USER`)).toContain("ip saddr 192.0.2.1")
  })
})

describeAsRoot("the firewall beside native nf_tables rules", () => {
  let lab: OverlayLab
  const parts = {
    nodes: [nodeRecord(NODE_1, "192.168.1.51"), nodeRecord(NODE_2, "192.168.1.52")],
    networks: [networkRecord(RED, OVL_VNI)],
    endpoints: [W1],
  }
  const ruleset = () => lab.h1.shell("nft list ruleset 2>&1 | sed 's/packets [0-9]* bytes [0-9]*//'")

  beforeAll(async () => {
    lab = await startOverlayLab()
    await lab.h1.addWorkload("w1")
  })
  afterAll(() => lab.close())

  testUnless(notInstalled("nft"))("is written once and removed completely", async () => {
    await lab.h1.shell(`nft -f - <<'END'\n${NATIVE_RULES}\nEND`)
    const before = await ruleset()
    expect(before).toContain("masquerade")
    expect(await lab.h1.reconcile(NODE_1, parts)).toContain("iptables-restore")
    const written = await ruleset()
    for (let round = 0; round < 5; round++) expect(await lab.h1.reconcile(NODE_1, parts)).toBe("")
    expect(await ruleset()).toBe(written)
    expect(await lab.h1.shell("ip netns exec w1 ping -n -c1 -W1 203.0.113.1")).toContain(" 0% packet loss")
    await lab.h1.purge()
    expect(await ruleset()).toBe(before)
  })

  test("is not written again by the next process", async () => {
    await lab.h1.reconcile(NODE_1, parts)
    await lab.h1.restart()
    expect(await lab.h1.reconcile(NODE_1, parts)).toBe("")
    await lab.h1.purge()
  })

  testUnless(notInstalled("nft"))("is written again after somebody has loaded another rule set", async () => {
    await lab.h1.reconcile(NODE_1, parts)
    await lab.h1.shell(`nft -f - <<'END'\nflush ruleset\n${NATIVE_RULES}\nEND`)
    const before = await ruleset()
    expect(await lab.h1.reconcile(NODE_1, parts)).toBe("iptables-restore\n")
    expect(await lab.h1.reconcile(NODE_1, parts)).toBe("")
    await lab.h1.purge()
    expect(await ruleset()).toBe(before)
  })

  test("rules of others stay, and DOCKER-USER gets a jump", async () => {
    await lab.h1.shell(
      "nft flush ruleset; iptables -N DOCKER-USER; iptables -A DOCKER-USER -j RETURN; iptables -I FORWARD -j DOCKER-USER;" +
        "iptables -P FORWARD DROP; iptables -I INPUT -s 198.51.100.1 -j DROP; iptables -t nat -A POSTROUTING -s 10.99.0.0/16 -j MASQUERADE",
    )
    await lab.h1.reconcile(NODE_1, parts)
    expect(await lab.h1.shell("iptables -S DOCKER-USER")).toContain("-j OVL-FORWARD")
    expect(await lab.h1.shell("ip netns exec w1 ping -n -c1 -W1 203.0.113.1")).toContain(" 0% packet loss")
    await lab.h1.reconcile(NODE_1, { ...parts, endpoints: [] })
    const left = await lab.h1.shell("iptables-save | grep -v '^#'")
    expect(left).not.toContain("OVL")
    for (const rule of ["-P FORWARD DROP", "-A INPUT -s 198.51.100.1/32 -j DROP", "-A DOCKER-USER -j RETURN"]) {
      expect(await lab.h1.shell("iptables -S")).toContain(rule)
    }
    expect(left).toContain("-A POSTROUTING -s 10.99.0.0/16 -j MASQUERADE")
  })
})
