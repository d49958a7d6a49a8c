/**
 * The firewall rules of all builders, byte for byte. A daemon recognises installed rules by their text or comment, so
 * a change makes an upgrade rewrite them and report a repair. `testdata/firewall-rules.json` has the input of
 * iptables-restore, and for nf_tables each netlink message as `family type attributes [comment]`.
 */
import { expect, spyOn, test } from "bun:test"
import type { LocalEnd } from "../../src/agent/trace/local-end.ts"
import { RuleWatch } from "../../src/agent/trace/rule-watch.ts"
import { writeAntiSpoofTable } from "../../src/kernel/anti-spoof/table.ts"
import { linuxDiagnostics } from "../../src/kernel/diagnostics.ts"
import { hostTable } from "../../src/kernel/firewall/host-table.ts"
import { restoreText } from "../../src/kernel/firewall/installed-rules.ts"
import type { Table } from "../../src/kernel/tables/table.ts"
import { wantedTables } from "../../src/kernel/firewall/rules.ts"
import { routingObjects } from "../../src/kernel/guests/tap-routing.ts"
import { filterTable } from "../../src/kernel/tunnel/containment.ts"
import type { AntiSpoofState, FirewallState } from "../../src/model/kernel/firewall.ts"
import type { GuestState } from "../../src/model/endpoints/guest.ts"
import { parsePortMapping } from "../../src/model/ports/port-mapping.ts"
import type { NetlinkSocket } from "../../src/netlink/index.ts"
import { NEW_RULE, NEW_TABLE, NetfilterSocket, type NftChange } from "../../src/netlink/nfnetlink.ts"
import { gatewayTables, listenerTables } from "../../src/plugins/containers/names/dns-tables.ts"
import RECORDED from "./testdata/firewall-rules.json"
import { OwnedTable } from "../../src/kernel/tables/owned-table.ts"
import { attributesOf, encodeAttributes } from "../../src/netlink/nf-attributes.ts"
import { commentText } from "../../src/netlink/nft-changes.ts"

const NOWHERE = "/nonexistent/netns"
const MAPPINGS = [
  "127.0.0.1:8080:80",
  "9000:9000/udp",
  "7000-7009:7000-7009",
  "6000-6009:1000-1009/udp",
  "[fd00::1]:81:80",
]
const EGRESS = { subnet: "172.18.0.0/16", guarded: [], vxlanPort: 4789, published: [] }
const IPV6 = { subnet: "fd6f:766c:6777:12::/64", guarded: true, bridgesFiltered: false }
const HOSTS: Record<string, FirewallState> = {
  "many members and VNIs": {
    vxlan: {
      port: 4789,
      vnis: Array.from({ length: 31 }, (_, n) => 256 + 2 * n),
      members: [...Array.from({ length: 20 }, (_, n) => `10.0.${n}.1`), "fd00::3", "fd00::2"],
    },
    egress: null,
  },
  "tunnel alone": { vxlan: null, egress: null, tunnel: true },
  "egress alone": { vxlan: null, egress: { ...EGRESS, ipv6: IPV6 } },
  everything: {
    vxlan: { port: 4789, vnis: [256, 257], members: ["192.168.1.51", "fd00::2"] },
    tunnel: true,
    egress: {
      ...EGRESS,
      guarded: ["eth0", "eth1"],
      published: MAPPINGS.map((text) => ({ ...parsePortMapping(text), to: "172.18.0.2", to6: "fd6f:766c:6777:12::2" })),
      sources: [
        { device: "eth1", dst: "10.0.0.0/8", address: "10.1.1.1" },
        { device: "eth0", dst: null, address: "192.0.2.1" },
      ],
      replies: Array.from({ length: 9 }, (_, n) => ({ address: `192.0.2.${n + 1}`, table: 100 + n })),
      ipv6: { ...IPV6, unguarded: ["docker0"], bridgesFiltered: true },
    },
  },
}

const ports = [{ device: "veth2", mac: "02:42:0a:41:0a:02", addresses: ["10.65.10.2", "fd00:65::2"] }]
const BRIDGES: Record<string, AntiSpoofState> = {
  overlay: { place: "overlay", gateways: ["10.65.10.1", "fd00:65::1"], allowSpoof: false, ports },
  "overlay that allows spoofing": { place: "overlay", gateways: ["10.65.10.1"], allowSpoof: true, ports: [] },
  egress: { place: "egress", ports },
  "egress with filtered IPv6": { place: "egress", ipv6Filtered: true, ports: [] },
}

function tapNamespace(hasEgress: boolean): void {
  const [ipv4, ipv6] = ["10.65.10.2", "fd00:65::2"].map((address) => ({
    address,
    hasEgress,
    otherSubnets: [] as readonly string[],
  }))
  const state = {
    tap: "vm1",
    mtu: 1450,
    gatewayMac: "02:42:0a:41:0a:01",
    overlayDevice: "eth0",
    egressDevice: "eth1",
    ipv4,
    ipv6,
  }
  routingObjects({} as NetlinkSocket, state as GuestState, 1)[0]!.write()
}

function trace(to: string, ports: LocalEnd["task"]["ports"], tunnelPath: string | null): void {
  const task = { token: "ffffffff0123456789abcdef01234567", to, ports }
  new RuleWatch(linuxDiagnostics, { task, role: "source", netns: null, tunnelPath } as LocalEnd).close()
}

const create = (table: Table) => new OwnedTable(NOWHERE, table).ensure()

const NF_TABLES: Record<string, () => unknown> = {
  ...Object.fromEntries(
    Object.entries(BRIDGES).map(([name, state]) => [
      `anti-spoofing, ${name}`,
      () => writeAntiSpoofTable(NOWHERE, state),
    ]),
  ),
  "source filter, IPv4": () => create(hostTable({ egress: EGRESS }, true)),
  "source filter, both families": () => create(hostTable({ egress: { ...EGRESS, ipv6: IPV6 } }, true)),
  tunnel: () => create(filterTable()),
  "tap namespace of a guest": () => tapNamespace(false),
  "tap namespace of a guest with egress": () => tapNamespace(true),
  "DNS of a container, IPv4": () => create(gatewayTables(["10.65.10.1"])[0]!),
  "DNS of a container, IPv6": () => create(gatewayTables(["fd00:65::1"])[1]!),
  "DNS of Docker": () => create(listenerTables(["127.0.0.11"])[0]!),
  "DNS of Podman, IPv6": () => create(listenerTables(["fd00:89::1"])[1]!),
  "trace of an echo": () => trace("10.65.10.3", null, null),
  "trace of TCP over IPv6 in the tunnel": () =>
    trace("fd00:65::3", { called: 80, inner: 80, protocol: "tcp" }, "direct"),
}

/** The messages that create a table in a namespace without any. Nothing reaches the kernel. */
function messagesOf(write: () => unknown): string[] {
  const lines: string[] = []
  const commit = (changes: readonly NftChange[], family: number) => {
    for (const { type, attributes } of changes.slice(changes.findLastIndex((each) => each.type === NEW_TABLE))) {
      const bytes = encodeAttributes(attributes)
      const comment = type === NEW_RULE ? ` ${commentText(attributesOf(bytes).get(7))}` : ""
      lines.push(`${family} ${type} ${bytes.toString("base64")}${comment}`)
    }
  }
  const socket: Partial<NetfilterSocket> = { commit, dump: () => [], subscribe() {}, close() {}, release() {} }
  const open = spyOn(NetfilterSocket, "open").mockReturnValue(socket as NetfilterSocket)
  try {
    write()
  } finally {
    open.mockRestore()
  }
  return lines
}

const BUILDERS: [string, () => string[]][] = [
  ...Object.entries(HOSTS).flatMap(([name, state]) =>
    ([4, 6] as const).map((family): [string, () => string[]] => [
      `iptables, IPv${family}, ${name}`,
      () => restoreText(wantedTables(state, family, name === "everything")).split("\n"),
    ]),
  ),
  ...Object.entries(NF_TABLES).map(([name, write]): [string, () => string[]] => [name, () => messagesOf(write)]),
]

test.each(BUILDERS)("rules are as recorded: %s", (name, build) => {
  expect(build()).toEqual((RECORDED as Record<string, string[]>)[name]!)
})
