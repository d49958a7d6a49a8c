/** Implements `FastPathDriver`, the fast path, for the real kernel. */
import { randomBytes, randomInt } from "node:crypto"
import { messageOf, OvlError, tryOr } from "../../base/errors.ts"
import type { Steps } from "../../base/steps.ts"
import { isErrno, LinuxError } from "../../linux/errno.ts"
import { type Family, formatIp } from "../../model/addresses/ip.ts"
import { type NamespacePath, VXLAN_NAME } from "../../model/kernel/dataplane.ts"
import {
  type MemberPort,
  type NeedsBridge,
  FAST_PATH_TABLE,
  type FastPathPart,
  type FastPathState,
} from "../../model/kernel/fast-path.ts"
import { SEGMENT_LIMIT_TABLE } from "../../model/kernel/firewall.ts"
import { FIXED_TABLE_NAMES, RULES_TABLE } from "../../model/rules/tables.ts"
import { SERVICES_TABLE } from "../../model/services/tables.ts"
import { link } from "../../netlink/index.ts"
import { FAMILY_INET, NetfilterSocket } from "../../netlink/nfnetlink.ts"
import { readElementsInSteps } from "../../netlink/nft-elements.ts"
import { namespaceNotFound } from "../apply/errors.ts"
import { allConnections, deleteConnections, ipOfHex, type TrackedConnection } from "../firewall/conntrack.ts"
import { DNS_TABLE } from "../firewall/listener-lease.ts"
import { CLIENT_PORTS, portKey } from "../firewall/matches.ts"
import type { FastPathDriver } from "../kernel.ts"
import type { OpenNamespace } from "../namespace-sockets.ts"
import { type Contents, merged } from "../tables/contents.ts"
import { networkTable } from "../tables/network-table.ts"
import type { OwnedTable, TableContext } from "../tables/owned-table.ts"
import type { RulesetHandle } from "../tables/ruleset-handle.ts"
import { hasChain, tableNames } from "../tables/table.ts"
import { GENERATIONS, HANDOVER_TABLE, handedSet } from "./handover.ts"
import { baseTable, contentsOf, type Settings, sharedContents } from "./rules.ts"
import { GATEWAY_NAT_TABLE } from "../../model/kernel/gateway-nat.ts"

/** The tables that need not see the frames that take the fast path. Any other table might need them. */
const BYPASSED_TABLES: ReadonlySet<string> = new Set([
  FAST_PATH_TABLE,
  `netdev ${SEGMENT_LIMIT_TABLE}`,
  "bridge ovl",
  `inet ${GATEWAY_NAT_TABLE}`,
  SERVICES_TABLE,
  RULES_TABLE,
  ...Object.values(FIXED_TABLE_NAMES),
  ...["ip", "ip6"].map((family) => `${family} ${DNS_TABLE}`),
])

interface Installed extends Settings {
  /** A random id that tells this table's counters from those of an earlier table. */
  id: string
  /** The interface index of each port, by device name. */
  indexes: Map<string, number>
}

export class LinuxFastPath implements FastPathDriver {
  /**
   * The installed fast path table of each namespace. The key is the `RulesetHandle`, because a namespace that is created
   * again has a new one.
   */
  readonly #installed = new WeakMap<RulesetHandle, Installed>()
  /** The cached result of `#try` for open and for closed networks: the kernel's refusal, or null. */
  readonly #refusals = new Map<boolean, string | null>()

  /** `beforeRemoval` is called while the table's record of flows can still be read. */
  constructor(
    private readonly context: TableContext,
    private readonly beforeRemoval: (ns: NamespacePath) => void,
  ) {}

  foreignTable(ns: NamespacePath): string | undefined {
    return this.#in(ns, ({ ruleset }) => tableNames(ruleset.socket)).find((name) => !BYPASSED_TABLES.has(name))
  }

  obstacle(ns: NamespacePath, isClosed: boolean): string | null {
    try {
      const other = this.foreignTable(ns)
      if (other) return `the table ${other} must see all frames`
      return this.#refusals.getOrInsertComputed(isClosed, () => this.#try(ns, isClosed))
    } catch (error) {
      return messageOf(error)
    }
  }

  /**
   * Tests whether the kernel accepts the fast path's table, and returns its refusal or null. The test uses `lo`, which
   * every namespace has, and an empty table, which forwards nothing.
   */
  #try(ns: NamespacePath, isClosed: boolean): string | null {
    const table = networkTable(this.context, baseTable(isClosed, "lo"), "shortcut_refused")(ns)
    try {
      table.replace(sharedContents({ isClosed, vxlanIndex: 1, generation: 0 }))
      table.replace(null)
      return null
    } catch (error) {
      if (!(error instanceof OvlError && error.cause instanceof LinuxError)) throw error
      // A lack of memory says nothing about the kernel's features, so it is thrown and not cached.
      if (isErrno(error.cause, "ENOMEM", "ENOBUFS")) throw error
      const needed = isClosed ? "Linux 5.16 with CONFIG_NETFILTER_EGRESS" : "Linux 5.12"
      return `it needs ${needed} and the module nft_fwd_netdev (${error.cause.message})`
    }
  }

  difference(ns: NamespacePath, state: () => FastPathState, isKnown: boolean): string[] | null {
    const installed = this.#find(ns)
    if (!installed) return null
    const table = this.#table(ns, installed)
    if (isKnown && table.isVerified()) return []
    return table.difference(merged(sharedContents(installed), this.#contents(ns, installed, state())))
  }

  create(ns: NamespacePath, state: FastPathState): void {
    const installed: Installed = {
      id: randomBytes(4).toHex(),
      isClosed: state.isClosed,
      vxlanIndex: this.#indexOf(ns, VXLAN_NAME),
      generation: randomInt(GENERATIONS),
      indexes: new Map(),
    }
    this.#table(ns, installed).replace(merged(sharedContents(installed), this.#contents(ns, installed, state)))
    this.#in(ns, ({ ruleset }) => this.#installed.set(ruleset, installed))
  }

  change(ns: NamespacePath, before: FastPathPart, after: FastPathPart): void {
    const installed = this.#require(ns)
    const gone = this.#contents(ns, installed, before)
    // Older kernels, such as 6.1, delete a chain together with its device, so chains that are gone are skipped.
    for (const chain of [...gone.chains.keys()])
      if (!this.#in(ns, ({ ruleset }) => hasChain(ruleset.socket, baseTable(false), chain))) gone.chains.delete(chain)
    for (const { device } of before.endpoints ?? []) if (device !== null) installed.indexes.delete(device)
    this.#table(ns, installed).change(gone, this.#contents(ns, installed, after))
  }

  forgetAllowed(ns: NamespacePath): void {
    const installed = this.#require(ns)
    const before = sharedContents(installed)
    installed.generation = (installed.generation + 1) % GENERATIONS
    this.#table(ns, installed).change(before, sharedContents(installed))
  }

  remove(ns: NamespacePath): void {
    const installed = tryOr(undefined, () => this.#find(ns))
    if (!installed) return
    if (installed.isClosed) this.beforeRemoval(ns)
    this.context.namespaces.with(ns, ({ ruleset }) => {
      this.#installed.delete(ruleset)
      try {
        this.#table(ns, installed).replace(null)
      } catch {
        ruleset.closeOwner()
      }
    })
  }

  /**
   * Returns the fast path table of a closed network, which has sets of flows. Returns undefined for any other network.
   */
  recording(ns: NamespacePath): { id: string; table: OwnedTable } | undefined {
    const installed = this.#find(ns)
    return installed?.isClosed ? { id: installed.id, table: this.#table(ns, installed) } : undefined
  }

  *sweep(ns: NamespacePath, families: readonly Family[], needsBridge: NeedsBridge | null): Steps<MemberPort[]> {
    const isBypassed = needsBridge ? yield* this.#bypassed(ns, families, needsBridge) : () => false
    const translated = new Map<string, MemberPort>()
    const visit = (connection: TrackedConnection) => {
      const { protocol, replyAddress, replyPort: port, isTranslated } = connection
      if (protocol === "other") return false
      if (!isTranslated) return protocol === "tcp" && isBypassed(connection)
      translated.getOrInsertComputed(`${replyAddress} ${protocol} ${port}`, () => ({
        ip: ipOf(replyAddress),
        protocol,
        port,
      }))
      return false
    }
    yield* deleteConnections(allConnections(families), visit, ns)
    return [...translated.values()]
  }

  /**
   * Returns a predicate for connections that take the fast path, whose conntrack entries may be deleted. On a closed
   * network that requires a handover, since the entry is otherwise the only record that the connection was allowed.
   */
  *#bypassed(
    ns: NamespacePath,
    families: readonly Family[],
    needsBridge: NeedsBridge,
  ): Steps<(connection: TrackedConnection) => boolean> {
    const wasHanded = this.#require(ns).isClosed ? yield* readHanded(ns, families) : () => true
    return ({ originalSource: from, originalSourcePort = 0, originalAddress: to, originalPort }: TrackedConnection) =>
      (wasHanded(from, originalSourcePort, to, originalPort) ||
        wasHanded(to, originalPort, from, originalSourcePort)) &&
      !needsBridge(ipOf(from), originalSourcePort) &&
      !needsBridge(ipOf(to), originalPort)
  }

  #contents(ns: NamespacePath, { isClosed, indexes }: Installed, part: FastPathPart): Contents {
    return contentsOf(part, isClosed, (device) => indexes.getOrInsertComputed(device, () => this.#indexOf(ns, device)))
  }

  #indexOf(ns: NamespacePath, device: string): number {
    const index = this.#in(ns, ({ socket }) => link.indexOf(socket, device))
    if (index === null) throw new OvlError("shortcut_refused", `table ${FAST_PATH_TABLE}: link ${device} is missing`)
    return index
  }

  #table(ns: NamespacePath, { isClosed }: Settings): OwnedTable {
    return networkTable(this.context, baseTable(isClosed), "shortcut_refused")(ns)
  }

  #find(ns: NamespacePath): Installed | undefined {
    const find = ({ ruleset }: OpenNamespace) => (ruleset.hasOwner ? this.#installed.get(ruleset) : undefined)
    return this.context.namespaces.with(ns, find) ?? undefined
  }

  #require(ns: NamespacePath): Installed {
    const installed = this.#find(ns)
    if (!installed) throw new OvlError("shortcut_refused", `table ${FAST_PATH_TABLE} is missing`)
    return installed
  }

  #in<T>(ns: NamespacePath, use: (open: OpenNamespace) => T): T {
    const result = this.context.namespaces.with(ns, (open) => ({ value: use(open) }))
    if (result === null) throw namespaceNotFound(ns)
    return result.value
  }
}

/** Tells whether a connection was handed to the fast path. The addresses are in hexadecimal. */
type WasHanded = (client: string, clientPort: number, server: string, port: number) => boolean

function* readHanded(ns: NamespacePath, families: readonly Family[]): Steps<WasHanded> {
  using socket = NetfilterSocket.open(ns)
  const handed = new Set<string>()
  for (const family of families)
    yield* readElementsInSteps(socket, FAMILY_INET, HANDOVER_TABLE, handedSet(family), (key) => handed.add(key))
  return (client, clientPort, server, port) =>
    clientPort >= CLIENT_PORTS[0] && handed.has(client + server + portKey("tcp", port))
}

function ipOf(hex: string): string {
  return formatIp(ipOfHex(hex))
}
