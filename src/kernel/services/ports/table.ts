/** Writes and compares the table `inet ovl-ingress`: the chains and elements of the ports. `rules.ts` has the rest. */
import type { Steps } from "../../../base/steps.ts"
import { familyOf } from "../../../model/addresses/ip.ts"
import { HOST_NAMESPACE } from "../../../model/kernel/dataplane.ts"
import {
  INGRESS_TARGETS_MAX,
  type IngressPort,
  type IngressState,
  type LimitedEntry,
} from "../../../model/services/ingress.ts"
import { ELEMENTS_PER_RULE, slicesOf } from "../../../model/services/tables.ts"
import { UNSUPPORTED } from "../../../netlink/nfnetlink.ts"
import { jumpValue, keyPart, markPart } from "../../../netlink/nft-elements.ts"
import { deviceNameBytes, dnatByHash, dnatInTurn } from "../../../netlink/nft-rules.ts"
import { PROTOCOL } from "../../../packets/fields.ts"
import { addressHex, nextTurn } from "../../firewall/conntrack.ts"
import { DROP, type FirewallRule, rule } from "../../firewall/rule.ts"
import { type Contents, setOf } from "../../tables/contents.ts"
import { clientHash } from "../client-hash.ts"
import { baseTable } from "./rules.ts"
import { OwnedTable } from "../../tables/owned-table.ts"
import { LinuxError, nullOnErrno } from "../../../linux/errno.ts"

const RULES_PER_PORT = 4

type PortChange = [before: IngressPort | undefined, after: IngressPort | undefined]

export class IngressTable {
  /** The state of the last `apply` that has succeeded. */
  #written: IngressState | undefined
  /** A state is compared, written and compared again. */
  readonly #contents = new WeakMap<IngressState, Contents>()

  /** Undefined: the table must not exist. */
  matches(state: IngressState | undefined): boolean {
    return nullOnErrno(UNSUPPORTED, () => tableOf(state).matches(this.#contentsOf(state))) ?? false
  }

  /**
   * Returns false if the table was as wanted. Many ports are written in slices, each port in one transaction. Throws
   * `LinuxError`.
   */
  *apply(state: IngressState | undefined): Steps<boolean> {
    const [before, table] = [this.#written, tableOf(state)]
    this.#written = undefined
    const canChange = state?.transits.length && before && shapeOf(before) === shapeOf(state)
    let hasWritten = canChange ? yield* tryChange(table, before, state) : false
    const isLarge = state && slicesOf(state.ports, sizeOf).drop(1).next().done === false
    if (!hasWritten && isLarge && table.matches(null)) {
      const empty = { ...state, ports: [] }
      table.replace(contentsOf(empty))
      hasWritten = yield* tryChange(table, empty, state)
    }
    hasWritten ||= table.ensure(this.#contentsOf(state))
    this.#written = state
    return hasWritten
  }

  #contentsOf(state: IngressState | undefined): Contents | null {
    return state ? this.#contents.getOrInsertComputed(state, contentsOf) : null
  }
}

/** False if the states have the same table, or the kernel refuses, as after another program has changed it. */
function* tryChange(table: OwnedTable, before: IngressState, after: IngressState): Steps<boolean> {
  const changes = portChanges(before.ports, after.ports)
  const restOf = ({ ports, isCached, ...rest }: IngressState) => rest
  if (changes.length === 0 && Bun.deepEquals(restOf(before), restOf(after))) return false
  const sizeOfChange = (change: PortChange) => change.reduce((sum, port) => sum + (port ? sizeOf(port) : 0), 0)
  const [first = [], ...further] = slicesOf(changes, sizeOfChange)
  const portsOf = (slice: PortChange[], side: 0 | 1) => slice.flatMap((change) => change[side] ?? [])
  const hasSameBase = Bun.deepEquals(before.transits, after.transits)
  const withBase = (state: IngressState) => {
    const contents = contentsOf(state)
    if (!hasSameBase) for (const { name, rules } of baseTable(state).chains) contents.chains.set(name, [...rules])
    return contents
  }
  try {
    table.change(withBase({ ...before, ports: portsOf(first, 0) }), withBase({ ...after, ports: portsOf(first, 1) }))
    for (const slice of further) {
      yield* nextTurn()
      const part = (side: 0 | 1) => contentsOf({ nodeAddresses: [], bridges: [], ports: portsOf(slice, side) })
      table.change(part(0), part(1))
    }
    return true
  } catch (error) {
    if (error instanceof LinuxError) return false
    throw error
  }
}

/** The ports that are gone come first: a new one may take their number, or their transit port. */
function portChanges(before: readonly IngressPort[], after: readonly IngressPort[]): PortChange[] {
  const keyOf = ({ family, protocol, address, hostPort, transitPort }: IngressPort) =>
    `${family} ${protocol} ${address} ${hostPort} ${transitPort}`
  const inTable = ({ present, usable, ...rest }: IngressPort) => rest
  const gone = new Map(before.map((port) => [keyOf(port), port]))
  const changed = after.flatMap((port): PortChange[] => {
    const former = gone.get(keyOf(port))
    gone.delete(keyOf(port))
    return former && (former === port || Bun.deepEquals(inTable(former), inTable(port))) ? [] : [[former, port]]
  })
  return [...gone.values().map((port): PortChange => [port, undefined]), ...changed]
}

function sizeOf({ nodes, members }: IngressPort): number {
  return RULES_PER_PORT * ELEMENTS_PER_RULE + nodes.length + members.length
}

function tableOf(state: IngressState | undefined): OwnedTable {
  return new OwnedTable(HOST_NAMESPACE, baseTable(state ?? { transits: [] }))
}

/** Equal for states with the same sets and base chains, whatever their rules. */
function shapeOf({ transits, limited }: IngressState): string {
  return `${transits.length > 0} ${limited !== undefined}`
}

function contentsOf({
  ports,
  nodeAddresses,
  bridges,
  limited = [],
}: Omit<IngressState, "transits" | "isCached">): Contents {
  const contents: Contents = { chains: new Map(), elements: new Map() }
  for (const address of nodeAddresses) setOf(contents, `nodes${familyOf(address)}`).set(addressHex(address), "")
  for (const device of bridges) setOf(contents, "bridges").set(deviceNameBytes(device).toHex(), "")
  for (const entry of limited) addLimited(contents, entry)
  for (const port of ports) {
    if (port.isOpen) addEntry(contents, port)
    addTransitPort(contents, port)
  }
  return contents
}

function addLimited(contents: Contents, { pair, transitPorts, addresses }: LimitedEntry): void {
  const add = (set: string, key: string) => setOf(contents, `${set}${familyOf(pair)}`).set(key, "")
  const hex = addressHex(pair)
  add("limited", hex)
  for (const { protocol, transitPort } of transitPorts)
    add("limited-slots", hex + keyPart(PROTOCOL[protocol], 1) + keyPart(transitPort, 2))
  for (const address of addresses) add("limited-nodes", addressHex(address) + hex)
}

/** The first stage: from a port of this node to a node. */
function addEntry(contents: Contents, port: IngressPort): void {
  const { family, protocol, address, hostPort, transitPort, nodes } = port
  const [prefix, key] = address === null ? ["", ""] : ["address-", addressHex(address)]
  const portKey = key + keyPart(PROTOCOL[protocol], 1) + keyPart(hostPort, 2)
  setOf(contents, `${prefix}ports${family}`).set(portKey, "")
  if (nodes.length === 0) return
  const chain = `nodes${family}-${protocol}-${transitPort}`
  contents.chains.set(chain, choose(contents, port, { stage: 0, addresses: nodes, port: transitPort }))
  setOf(contents, `${prefix}entries${family}`).set(portKey, jumpValue(chain))
}

/** The second stage: from a transit port to a local member. While one awaits its check, the client's next attempt may succeed. */
function addTransitPort(contents: Contents, port: IngressPort): void {
  const { family, protocol, device, transitPort, target, members, awaitsCheck } = port
  if (members.length === 0 && !awaitsCheck) return
  const chain = `members${family}-${protocol}-${transitPort}`
  const targets = { stage: 1, addresses: members, port: target }
  contents.chains.set(chain, members.length > 0 ? choose(contents, port, targets) : [rule([], DROP)])
  const key = deviceNameBytes(device).toHex() + keyPart(PROTOCOL[protocol], 1) + keyPart(transitPort, 2)
  setOf(contents, `slots${family}`).set(key, jumpValue(chain))
}

interface Targets {
  stage: number
  addresses: readonly string[]
  port: number
}

/** Adds the targets to their map, and returns the rules that choose among them. */
function choose(contents: Contents, port: IngressPort, targets: Targets): FirewallRule[] {
  const { family, protocol, transitPort, hasAffinity } = port
  const map = `targets${family}`
  // A key has a bit each for the stage and the protocol, 16 for the transit port, and the rest for the turn.
  const offset = ((2 * targets.stage + (protocol === "udp" ? 1 : 0)) * 2 ** 16 + transitPort) * INGRESS_TARGETS_MAX
  const addresses = targets.addresses.slice(0, INGRESS_TARGETS_MAX)
  for (const [turn, address] of addresses.entries())
    setOf(contents, map).set(markPart(offset + turn), addressHex(address) + keyPart(targets.port, 2))
  if (hasAffinity) {
    const { hash, text } = clientHash(family, offset)
    return [
      rule([], { text: `dnat to ${text} map @${map}`, netlink: () => dnatByHash(hash, map, family), network: family }),
    ]
  }
  // A packet that has met a change of the targets may have a turn that is gone by now.
  return [addresses.length, 1].map((count) => {
    const text = `dnat to numgen inc mod ${count} offset ${offset} map @${map}`
    return rule([], { text, netlink: () => dnatInTurn({ map, count, offset }, family), network: family })
  })
}
