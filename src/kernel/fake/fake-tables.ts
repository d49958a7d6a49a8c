/** The `BalancerDriver`, `FilterDriver` and `ShortcutDriver` of `FakeKernel`. A table is a set of lines, and there are no connections. */
import { OvlError } from "../../base/errors.ts"
import { atOnce, slowCall, type Steps } from "../../base/steps.ts"
import type { BalancerState, ObservedBalancer } from "../../model/services/tables.ts"
import {
  BRIDGE_NAME,
  deviceSysctl,
  familyOfRoute,
  type NamespacePath,
  RESPONDER_NAME,
  VXLAN_NAME,
} from "../../model/kernel/dataplane.ts"
import type { BalancerDriver, FilterDriver, ShortcutDriver } from "../kernel.ts"
import type { FakeHost, FakeTableName } from "./fake-host.ts"
import type { MemberPort, ShortcutPart, ShortcutState } from "../../model/kernel/shortcut.ts"
import type { FixedTable, RulesChange, RulesState } from "../../model/rules/tables.ts"

type Lines = Set<string>

/** As `OwnedTable`, for the tables of all namespaces. */
class FakeTables {
  /** The tables whose writes fail. */
  readonly refused = new Set<FakeTableName>()

  constructor(
    protected readonly host: FakeHost,
    private readonly code: "service_rules_refused" | "rules_refused" | "shortcut_refused",
  ) {}

  protected compare(ns: NamespacePath, name: FakeTableName, wanted: Lines): string[] | null {
    const installed = this.host.namespaceAt(ns).tables[name]
    return installed ? [...installed.symmetricDifference(wanted)] : null
  }

  protected replace(ns: NamespacePath, name: FakeTableName, wanted: Lines | null): void {
    if (this.refused.has(name)) throw new OvlError(this.code, `table ${name}: not supported`)
    this.host.namespaceAt(ns).tables[name] = wanted ?? undefined
  }

  protected replacePart(ns: NamespacePath, name: FakeTableName, before: Lines, after: Lines): void {
    const installed = this.host.namespaceAt(ns).tables[name]
    if (!installed?.isSupersetOf(before)) throw new OvlError(this.code, "no such element")
    this.replace(ns, name, installed.difference(before).union(after))
  }
}

export class FakeBalancer extends FakeTables implements BalancerDriver {
  hasBridgeFilter = true
  /** The namespace of each `deleteStaleConnections`. */
  readonly swept: NamespacePath[] = []

  constructor(host: FakeHost) {
    super(host, "service_rules_refused")
  }

  requireBridgeFilter(): void {
    if (!this.hasBridgeFilter) throw new OvlError("bridge_filter_missing", "services need br_netfilter")
  }

  observe(ns: NamespacePath): ObservedBalancer {
    const [bridge, responder] = [BRIDGE_NAME, RESPONDER_NAME].map((name) => this.host.namespaceAt(ns).links.get(name))
    const ipv6 = this.host.sysctlOf(ns, deviceSysctl(6, RESPONDER_NAME, "disable_ipv6")) === "0"
    return {
      responder: responder ? { ...responder, ipv6 } : null,
      neighbours: [bridge, responder].flatMap((link) =>
        link ? Array.from(link.neighbours, ([ip, { mac }]) => ({ device: link.name, ip, mac })) : [],
      ),
      defaultRoutes: bridge?.routes.map(familyOfRoute) ?? [],
    }
  }

  difference(ns: NamespacePath, state: BalancerState): string[] | null {
    return this.compare(ns, "services", serviceLines(state))
  }

  write(ns: NamespacePath, state: BalancerState | null): void {
    this.replace(ns, "services", state && serviceLines(state))
  }

  change(ns: NamespacePath, before: BalancerState, after: BalancerState): void {
    this.replacePart(ns, "services", serviceLines(before), serviceLines(after))
  }

  exists(ns: NamespacePath): boolean {
    return this.host.namespaceAt(ns).tables.services !== undefined
  }

  isVerified(): boolean {
    return false
  }

  repairInSteps(ns: NamespacePath, state: BalancerState, isMissing: boolean): Steps<string[] | null> {
    return atOnce(() => {
      const difference = isMissing ? null : this.difference(ns, state)
      if (difference?.length !== 0) this.write(ns, state)
      return difference
    })
  }

  deleteStaleConnections(ns: NamespacePath): Steps<number> {
    this.swept.push(ns)
    return atOnce(() => 0)
  }
}

export class FakeFilter extends FakeTables implements FilterDriver {
  /** While it is set, each comparison and write of rules waits for it first, as one of many rules does between its slices. */
  pause: (() => Promise<void>) | null = null

  constructor(host: FakeHost) {
    super(host, "rules_refused")
  }

  fixedDifference(ns: NamespacePath, table: FixedTable): string[] | null {
    return this.compare(ns, table, new Set())
  }

  writeFixed(ns: NamespacePath, table: FixedTable, isWanted: boolean): void {
    this.replace(ns, table, isWanted ? new Set() : null)
  }

  *difference(ns: NamespacePath, state: () => RulesState): Steps<string[] | null> {
    const wanted = ruleLines(state())
    yield* this.#slices()
    return this.compare(ns, "rules", wanted)
  }

  *write(ns: NamespacePath, state: RulesState | null): Steps<void> {
    yield* this.#slices()
    this.replace(ns, "rules", state && ruleLines(state))
  }

  *change(ns: NamespacePath, { before, after }: RulesChange): Steps<void> {
    yield* this.#slices()
    this.replacePart(ns, "rules", ruleLines(before), ruleLines(after))
  }

  *#slices(): Steps<void> {
    const { pause } = this
    if (pause) yield* slowCall({ blocking() {}, background: pause })
  }

  deleteFlows(): Steps<number> {
    return atOnce(() => 0)
  }
}

export class FakeShortcut extends FakeTables implements ShortcutDriver {
  obstacleText: string | null = null
  /** The result of `sweep`. */
  translated: MemberPort[] = []
  /** The namespace of each `forgetAllowed`. */
  readonly forgotten: NamespacePath[] = []

  constructor(host: FakeHost) {
    super(host, "shortcut_refused")
  }

  obstacle(): string | null {
    return this.obstacleText
  }

  difference(ns: NamespacePath, state: () => ShortcutState): string[] | null {
    return this.compare(ns, "shortcut", shortcutLines(state()))
  }

  create(ns: NamespacePath, state: ShortcutState): void {
    this.replace(ns, "shortcut", shortcutLines(state))
  }

  change(ns: NamespacePath, before: ShortcutPart, after: ShortcutPart): void {
    this.replacePart(ns, "shortcut", shortcutLines(before), shortcutLines(after))
  }

  forgetAllowed(ns: NamespacePath): void {
    this.change(ns, {}, {})
    this.forgotten.push(ns)
  }

  remove(ns: NamespacePath): void {
    const tables = this.host.namespaces.get(ns)?.tables
    if (tables) tables.shortcut = undefined
  }

  sweep(): Steps<MemberPort[]> {
    return atOnce(() => this.translated)
  }
}

function shortcutLines({ endpoints = [], members = [], targets = [], keptPorts = [] }: ShortcutPart): Lines {
  return new Set([
    ...endpoints.flatMap(({ addresses, device }) => addresses.map((ip) => `${ip} -> ${device ?? VXLAN_NAME}`)),
    ...members.map((ip) => `member ${ip}`),
    ...targets.map(({ protocol, port }) => `target ${port}/${protocol}`),
    ...keptPorts.map((port) => `kept ${port}`),
  ])
}

function serviceLines({ addresses, members }: BalancerState): Lines {
  const lines = addresses.flatMap(({ vip, ports, members }) => {
    const targets = members.flatMap(({ ip, health }) => (health === "passing" ? ip : []))
    return ports.map(({ protocol, port, target }) => `${protocol} ${vip}:${port} -> ${targets}:${target}`)
  })
  return new Set([...lines, ...members.flatMap(({ ip, isLocal }) => (isLocal ? `self ${ip}` : []))])
}

function ruleLines({ groups, addresses }: RulesState): Lines {
  return new Set([
    ...groups
      .flat()
      .map((rule) => JSON.stringify(rule, (_, value) => (typeof value === "bigint" ? `${value}` : value))),
    ...addresses.map(({ selector, ip }) => `${selector} ${ip}`),
  ])
}
