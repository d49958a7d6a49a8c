/** `OwnedTable` on the real kernel, and the tables that it keeps when a dump misses elements. */
import { afterEach, beforeEach, describe, expect, spyOn, test } from "bun:test"
import { runBlocking } from "../../src/base/steps.ts"
import { ADDRESS_FIELDS, memberOf } from "../../src/kernel/firewall/matches.ts"
import { ACCEPT, DROP, rule } from "../../src/kernel/firewall/rule.ts"
import { LinuxKernel } from "../../src/kernel/linux-kernel.ts"
import { ServicePortsTable } from "../../src/kernel/services/ports/table.ts"
import type { Contents } from "../../src/kernel/tables/contents.ts"
import { OwnedTable } from "../../src/kernel/tables/owned-table.ts"
import { ruleComments, type Table } from "../../src/kernel/tables/table.ts"
import { ipBytes } from "../../src/model/addresses/ip.ts"
import { HOST_NAMESPACE } from "../../src/model/kernel/dataplane.ts"
import type { AntiSpoofState, FirewallState } from "../../src/model/kernel/firewall.ts"
import { parsePortMapping } from "../../src/model/ports/port-mapping.ts"
import type { RulesState } from "../../src/model/rules/tables.ts"
import type { ServicePortsState } from "../../src/model/services/ports.ts"
import type { ServicesState } from "../../src/model/services/tables.ts"
import { transitOf } from "../../src/model/services/transit.ts"
import { GET_ELEMENT, GET_RULE, GET_TABLE, NetfilterSocket } from "../../src/netlink/nfnetlink.ts"
import { TestHost } from "../support/host.ts"
import { describeAsRoot, describeUnless, notInstalled } from "../support/needs.ts"
import { encodeAttributes } from "../../src/netlink/nf-attributes.ts"

const ADDRESS = "10.65.10.2"
const PORT = { device: "veth2", mac: "02:42:0a:41:0a:02", addresses: [ADDRESS] }
const ANTI_SPOOF: AntiSpoofState = { place: "egress", ports: [PORT] }
const SERVICES: ServicesState = { addresses: [], members: [{ ip: ADDRESS, mac: PORT.mac, isLocal: true }] }
const RULES: RulesState = {
  families: [4],
  groups: [],
  addresses: [{ selector: "web", tag: 1, ip: ADDRESS }],
}
const PUBLISHED = [{ ...parsePortMapping("8080:80"), to: "172.18.0.2" }]
const FIREWALL: FirewallState = {
  vxlan: null,
  egress: { subnet: "172.18.0.0/16", guarded: [], vxlanPort: 4789, published: PUBLISHED },
}
const TRANSIT = { ...transitOf({ secure: false }), number: 2, families: [4 as const], vni: 1, mtu: 1_450 }
const SERVICE_PORTS: ServicePortsState = {
  transits: [TRANSIT],
  ports: [],
  nodeAddresses: [ADDRESS],
  bridges: [],
  isCached: false,
}

function baseOf(family: Table["family"]): Table {
  const rules = [rule([memberOf("blocked", ADDRESS_FIELDS.saddr[4])], DROP), rule([], ACCEPT)]
  const chains = [{ name: "input", hook: "input", priority: 0, rules } as const]
  return { family, name: "test", sets: { blocked: ["ipv4_addr"] }, chains }
}

function blocking(...hosts: number[]): Contents {
  const blocked = new Map(hosts.map((host) => [ipBytes(`192.0.2.${host}`).toHex(), ""]))
  return { chains: new Map(), elements: new Map([["blocked", blocked]]) }
}

/** Passes the answer of each dump through `edit`. */
function editDumps(edit: (objects: Buffer[], type: number, request: string) => Buffer[]) {
  const { dump } = NetfilterSocket.prototype
  return spyOn(NetfilterSocket.prototype, "dump").mockImplementation(function (this: NetfilterSocket, ...args) {
    const [type, attributes] = args
    return edit(dump.apply(this, args), type, encodeAttributes(attributes).toHex())
  })
}

describeAsRoot("an owned table", () => {
  let host: TestHost
  let kernel: LinuxKernel
  beforeEach(async () => {
    host = await TestHost.start("host")
    kernel = host.enter(() => new LinuxKernel({ stateFile: host.file("/run/kernel.json") }))
  })
  afterEach(() => {
    kernel.close()
    return host.close()
  })

  const tableOf = (family: Table["family"] = "inet") => new OwnedTable(host.netns, baseOf(family))
  const transactions = () => NetfilterSocket.use(host.netns, (socket) => socket.generation())

  test.each(["inet", "ip", "bridge"] as const)("of the family %s is written once, and removed once", (family) => {
    expect(tableOf(family).difference(blocking(1))).toBeNull()
    expect(tableOf(family).ensure(blocking(1))).toBe(true)
    const written = transactions()
    expect([tableOf(family).ensure(blocking(1)), transactions()]).toEqual([false, written])
    expect([blocking(), blocking(1), blocking(1, 2)].map((each) => tableOf(family).difference(each))).toEqual([
      ["@blocked"],
      [],
      ["@blocked"],
    ])
    expect([tableOf(family).ensure(null), tableOf(family).ensure(null)]).toEqual([true, false])
  })

  test("goes from the contents that it has written to the next without reading", () => {
    const table = tableOf()
    table.ensure(blocking(1, 2))
    using dumps = editDumps((objects) => objects)
    expect([table.ensure(blocking(2, 3)), dumps.mock.calls.length]).toEqual([true, 0])
    expect(table.matches(blocking(2, 3))).toBe(true)
  })

  test("ignores other tables and chains if the kernel lists the rules of the whole family", () => {
    const base = baseOf("inet")
    tableOf().ensure(blocking(1))
    new OwnedTable(host.netns, { ...base, name: "other" }).ensure(blocking(1))
    const { dump } = NetfilterSocket.prototype
    using _ = spyOn(NetfilterSocket.prototype, "dump").mockImplementation(function (
      this: NetfilterSocket,
      type,
      filter,
      family,
    ) {
      return dump.call(this, type, type === GET_RULE ? [] : filter, family)
    })
    expect(tableOf().difference(blocking(1))).toEqual([])
    const count = (chain: string) =>
      NetfilterSocket.use(host.netns, (socket) => ruleComments(socket, base, chain).length)
    expect([count("input"), count("output")]).toEqual([2, 0])
  })

  describeUnless(notInstalled("nft"))("after another program", () => {
    const handle = () => /# handle \d+/.exec(host.run("nft -a list table inet test"))![0]

    test.each([
      ["has added an element", "add element inet test blocked { 192.0.2.9 }", ["@blocked"], "kept"],
      ["has deleted an element", "delete element inet test blocked { 192.0.2.1 }", ["@blocked"], "kept"],
      ["has added a rule", "add rule inet test input drop", ["chain input"], "replaced"],
      ["has flushed the table", "flush table inet test", null, "replaced"],
    ])("%s, is repaired", (_, command, difference, fate) => {
      const table = tableOf()
      table.ensure(blocking(1, 2))
      const before = handle()
      host.run(`nft ${command}`)
      expect(table.difference(blocking(1, 2))).toEqual(difference)
      expect([table.ensure(blocking(1, 2)), table.matches(blocking(1, 2))]).toEqual([true, true])
      expect(handle() === before ? "kept" : "replaced").toBe(fate)
    })

    test("has removed it, is written whole instead of changed", () => {
      const table = tableOf()
      table.ensure(blocking(1))
      host.run("nft flush ruleset")
      expect([table.ensure(blocking(1, 2)), table.matches(blocking(1, 2))]).toEqual([true, true])
    })

    test("has removed it between the reading and the transaction, is still replaced", () => {
      tableOf().ensure(blocking(1))
      using _ = editDumps((objects, type) => {
        if (type === GET_TABLE) host.run("nft flush ruleset")
        return objects
      })
      tableOf().replace(blocking(2))
      expect(tableOf().matches(blocking(2))).toBe(true)
    })

    test("has written anything, is read again; not after writes to ovl's other tables", () => {
      kernel.services.write(HOST_NAMESPACE, SERVICES)
      runBlocking(kernel.rules.write(HOST_NAMESPACE, RULES))
      kernel.applyAntiSpoof(HOST_NAMESPACE, ANTI_SPOOF)
      using dumps = editDumps((objects) => objects)
      expect([kernel.services.difference(HOST_NAMESPACE, SERVICES, true), dumps.mock.calls.length]).toEqual([[], 0])
      host.run("nft flush set inet ovl self4")
      expect(kernel.services.difference(HOST_NAMESPACE, SERVICES, true)).toEqual(["@self4"])
    })
  })

  test("costs an attach one transaction and no reading", () => {
    kernel.applyAntiSpoof(HOST_NAMESPACE, { ...ANTI_SPOOF, ports: [] })
    using commits = spyOn(NetfilterSocket.prototype, "commit")
    using generations = spyOn(NetfilterSocket.prototype, "generation")
    using dumps = spyOn(NetfilterSocket.prototype, "dump")
    kernel.changeAntiSpoofPorts(HOST_NAMESPACE, [], [PORT])
    expect([commits, generations, dumps].map(({ mock }) => mock.calls.length)).toEqual([1, 0, 0])
  })

  test("is no change by others for the watch", () => {
    const watch = host.enter(() => kernel.watch())
    kernel.applyAntiSpoof(HOST_NAMESPACE, ANTI_SPOOF)
    kernel.changeAntiSpoofPorts(HOST_NAMESPACE, [PORT], [])
    const { rules, byOthers } = watch.read()
    expect([rules, byOthers.has(HOST_NAMESPACE)]).toEqual(["us", false])
    tableOf().ensure()
    expect(watch.read().rules).toBe("others")
  })

  test("of anti-spoofing rules is found whatever its ports are, and not in a missing namespace", () => {
    const before = kernel.hasAntiSpoof(HOST_NAMESPACE)
    kernel.applyAntiSpoof(HOST_NAMESPACE, ANTI_SPOOF)
    const after = kernel.hasAntiSpoof(HOST_NAMESPACE)
    const elsewhere = kernel.hasAntiSpoof("/run/netns/missing")
    expect({ before, after, elsewhere }).toEqual({ before: false, after: true, elsewhere: false })
  })

  describe("whose first dump of each set misses the elements", () => {
    const senders = { unlimited: [ADDRESS], limited: [] }
    /** Each writes its table unless it matches, as after a restart. */
    const keepers: Record<string, () => unknown> = {
      "anti-spoofing": () =>
        kernel.antiSpoofMatches(HOST_NAMESPACE, ANTI_SPOOF) || kernel.applyAntiSpoof(HOST_NAMESPACE, ANTI_SPOOF),
      services: () =>
        kernel.services.difference(HOST_NAMESPACE, SERVICES, false)?.length === 0 ||
        kernel.services.write(HOST_NAMESPACE, SERVICES),
      rules: () =>
        runBlocking(kernel.rules.difference(HOST_NAMESPACE, () => RULES, false))?.length === 0 ||
        runBlocking(kernel.rules.write(HOST_NAMESPACE, RULES)),
      "published ports": () => runBlocking(kernel.applyFirewall(FIREWALL)),
      "ports of services": () => runBlocking(new ServicePortsTable().apply(SERVICE_PORTS)),
      "limited nodes": () => kernel.tunnel.filterSenders(senders),
    }

    test.each(Object.keys(keepers))("is not written again: %s", (name) => {
      host.enter(keepers[name]!)
      const missed = new Set<string>()
      using _ = editDumps((objects, type, request) => {
        if (type !== GET_ELEMENT || missed.has(request)) return objects
        missed.add(request)
        return []
      })
      using commits = spyOn(NetfilterSocket.prototype, "commit")
      host.enter(keepers[name]!)
      expect([missed.size > 0, commits.mock.calls.length]).toEqual([true, 0])
    })
  })
})
