/** Writes and compares the table `inet ovl-ingress`: the chains and elements of the ports. `rules.ts` has the rest. */
import type { Steps } from "../../../base/steps.ts"
import { familyOf } from "../../../model/addresses/ip.ts"
import { HOST_NAMESPACE } from "../../../model/kernel/dataplane.ts"
import {
  SERVICE_PORT_TARGETS_MAX,
  type ServicePortState,
  type ServicePortsState,
  type LimitedEntry,
} from "../../../model/services/ports.ts"
import { ELEMENTS_PER_RULE, slicesOf } from "../../../model/services/tables.ts"
import { UNSUPPORTED } from "../../../netlink/nfnetlink.ts"
import { jumpValue, keyPart, markPart, portValue } from "../../../netlink/nft-elements.ts"
import { deviceNameBytes, dnatByChoice, type Hash, type PortSource, type Turns } from "../../../netlink/nft-rules.ts"
import { addressHex, nextTurn } from "../../firewall/conntrack.ts"
import { DESTINATION_PORT, l4proto, portKey } from "../../firewall/matches.ts"
import { DROP, type FirewallRule, rule } from "../../firewall/rule.ts"
import { type Contents, newContents, setOf } from "../../tables/contents.ts"
import { clientHash } from "../client-hash.ts"
import { baseTable, limitedRanges, type PortJumps, rangeChains } from "./rules.ts"
import { OwnedTable } from "../../tables/owned-table.ts"
import { LinuxError, nullOnErrno } from "../../../linux/errno.ts"

const RULES_PER_PORT = 4

type PortChange = [before: ServicePortState | undefined, after: ServicePortState | undefined]

export class ServicePortsTable {
  /** The state of the last `apply` that has succeeded. */
  #written: ServicePortsState | undefined
  /** Caches the contents of each state, because a state is compared, written and compared again. */
  readonly #contents = new WeakMap<ServicePortsState, Contents>()

  /**
   * Returns true if the table `inet ovl-ingress` matches `state`. If `state` is undefined, the table must not exist.
   */
  matches(state: ServicePortsState | undefined): boolean {
    return nullOnErrno(UNSUPPORTED, () => tableOf(state).matches(this.#contentsOf(state))) ?? false
  }

  /**
   * Writes the table `inet ovl-ingress`, and returns false if it was already as wanted. Many ports are written in
   * slices, but each port within one transaction. Throws `LinuxError`.
   */
  *apply(state: ServicePortsState | undefined): Steps<boolean> {
    const before = this.#written
    const table = tableOf(state)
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

  #contentsOf(state: ServicePortsState | undefined): Contents | null {
    return state ? this.#contents.getOrInsertComputed(state, contentsOf) : null
  }
}

/**
 * Writes the difference between two states. Returns false if there is no difference or the kernel refuses it, as after
 * another program has changed the table.
 */
function* tryChange(table: OwnedTable, before: ServicePortsState, after: ServicePortsState): Steps<boolean> {
  const changes = portChanges(before.ports, after.ports)
  const restOf = ({ ports, isCached, ...rest }: ServicePortsState) => rest
  if (changes.length === 0 && Bun.deepEquals(restOf(before), restOf(after))) return false
  const sizeOfChange = (change: PortChange) => change.reduce((sum, port) => sum + (port ? sizeOf(port) : 0), 0)
  const singles = changes.filter(([former, port]) => !isRange((former ?? port)!))
  const [first = [], ...further] = slicesOf(singles, sizeOfChange)
  // All ranges share their base chains, so they are compared together, in the first transaction.
  if (singles.length < changes.length) {
    for (const port of before.ports.filter(isRange)) first.push([port, undefined])
    for (const port of after.ports.filter(isRange)) first.push([undefined, port])
  }
  const portsOf = (slice: PortChange[], side: 0 | 1) => slice.flatMap((change) => change[side] ?? [])
  const baseOf = ({ transits, limited }: ServicePortsState) => [transits, limitedRanges(limited)]
  const hasSameBase = Bun.deepEquals(baseOf(before), baseOf(after))
  const withBase = (state: ServicePortsState) => {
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

/**
 * Returns the changed ports. Removed ports come first, because a new port may take their number or their transit port.
 */
function portChanges(before: readonly ServicePortState[], after: readonly ServicePortState[]): PortChange[] {
  const keyOf = ({ family, protocol, address, hostPort, count, transitPort }: ServicePortState) =>
    `${family} ${protocol} ${address} ${hostPort} ${count} ${transitPort}`
  const inTable = ({ present, usable, ...rest }: ServicePortState) => rest
  const gone = new Map(before.map((port) => [keyOf(port), port]))
  const changed = after.flatMap((port): PortChange[] => {
    const former = gone.get(keyOf(port))
    gone.delete(keyOf(port))
    return former && (former === port || Bun.deepEquals(inTable(former), inTable(port))) ? [] : [[former, port]]
  })
  return [...gone.values().map((port): PortChange => [port, undefined]), ...changed]
}

function sizeOf({ nodes, members }: ServicePortState): number {
  return RULES_PER_PORT * ELEMENTS_PER_RULE + nodes.length + members.length
}

function tableOf(state: ServicePortsState | undefined): OwnedTable {
  return new OwnedTable(HOST_NAMESPACE, baseTable(state ?? { transits: [] }))
}

/** Returns a key that is equal for states with the same sets and base chains, whatever the chains' rules are. */
function shapeOf({ transits, limited }: ServicePortsState): string {
  return `${transits.length > 0} ${limited !== undefined}`
}

function contentsOf({
  ports,
  nodeAddresses,
  bridges,
  limited = [],
}: Omit<ServicePortsState, "transits" | "isCached">): Contents {
  const contents = newContents()
  for (const address of nodeAddresses) setOf(contents, `nodes${familyOf(address)}`).set(addressHex(address), "")
  for (const device of bridges) setOf(contents, "bridges").set(deviceNameBytes(device).toHex(), "")
  for (const entry of limited) addLimited(contents, entry)
  const jumps = ports.map((port) => ({
    port,
    toNodes: addNodesChain(contents, port),
    toMembers: addMembersChain(contents, port),
  }))
  for (const each of jumps) if (!isRange(each.port)) addJumps(contents, each)
  const hooked = rangeChains(jumps.filter(({ port }) => isRange(port)))
  for (const { name, rules } of hooked) contents.chains.set(name, [...rules])
  return { ...contents, hooks: new Map(hooked.map((chain) => [chain.name, chain])) }
}

function isRange({ count }: Pick<ServicePortState, "count">): boolean {
  return count > 1
}

function addLimited(contents: Contents, { pair, transitPorts, addresses }: LimitedEntry): void {
  const add = (set: string, key: string) => setOf(contents, `${set}${familyOf(pair)}`).set(key, "")
  const hex = addressHex(pair)
  add("limited", hex)
  for (const port of transitPorts)
    if (!isRange(port)) add("limited-slots", hex + portKey(port.protocol, port.transitPort))
  for (const address of addresses) add("limited-nodes", addressHex(address) + hex)
}

/** Adds the elements that lead the packets of a single port to its chains. */
function addJumps(contents: Contents, { port, toNodes, toMembers }: PortJumps): void {
  const { family, protocol, address, hostPort, device, transitPort, isOpen } = port
  const prefix = address === null ? "" : "address-"
  const entry = addressHex(address ?? "") + portKey(protocol, hostPort)
  const slot = deviceNameBytes(device).toHex() + portKey(protocol, transitPort)
  if (isOpen) setOf(contents, `${prefix}ports${family}`).set(entry, "")
  if (toNodes) setOf(contents, `${prefix}entries${family}`).set(entry, jumpValue(toNodes))
  if (toMembers) setOf(contents, `slots${family}`).set(slot, jumpValue(toMembers))
}

/**
 * Adds the first stage of the translation: from a published port of this node to a node with members of the service.
 * Returns the name of its chain, if there is one.
 */
function addNodesChain(contents: Contents, port: ServicePortState): string | null {
  const { family, protocol, transitPort, nodes, isOpen } = port
  if (!isOpen || nodes.length === 0) return null
  const chain = `nodes${family}-${protocol}-${transitPort}`
  contents.chains.set(chain, choose(contents, port, { stage: 0, addresses: nodes, port: transitPort }))
  return chain
}

/**
 * Adds the second stage of the translation: from a transit port to a local member. While the only members have yet to pass their
 * health check, packets are dropped and not refused, so that the client's next attempt may succeed.
 */
function addMembersChain(contents: Contents, port: ServicePortState): string | null {
  const { family, protocol, transitPort, target, members, awaitsCheck } = port
  if (members.length === 0 && !awaitsCheck) return null
  const chain = `members${family}-${protocol}-${transitPort}`
  const targets = { stage: 1, addresses: members, port: target }
  contents.chains.set(chain, members.length > 0 ? choose(contents, port, targets) : [rule([], DROP)])
  return chain
}

interface Targets {
  stage: number
  addresses: readonly string[]
  port: number
}

/**
 * Adds a published port's targets (nodes, or local members of the service) to the map of targets, and returns the rules
 * that choose among them.
 */
function choose(contents: Contents, port: ServicePortState, targets: Targets): FirewallRule[] {
  const { family, protocol, transitPort, hasAffinity, count } = port
  const map = count === 1 ? `targets${family}` : `range-targets${family}`
  // A key has a bit each for the stage and the protocol, 16 bits for the transit port, and the rest for the target's
  // number.
  const offset = ((2 * targets.stage + (protocol === "udp" ? 1 : 0)) * 2 ** 16 + transitPort) * SERVICE_PORT_TARGETS_MAX
  const addresses = targets.addresses.slice(0, SERVICE_PORT_TARGETS_MAX)
  const withPort = count === 1 ? keyPart(targets.port, 2) : ""
  for (const [turn, address] of addresses.entries())
    setOf(contents, map).set(markPart(offset + turn), addressHex(address) + withPort)
  const source = portSource(contents, port, targets, offset)
  const portText = typeof source === "object" ? ` : ${offset} . dport map @${source.map}` : ""
  const translate = (choice: Turns | Hash, text: string) => {
    const netlink = () => dnatByChoice(choice, map, family, source)
    // `nft` loads a saved translation of ports only after a match of the protocol.
    return rule([l4proto(protocol)], { text: `dnat to ${text} map @${map}${portText}`, netlink, network: family })
  }
  if (hasAffinity) {
    const { hash, text } = clientHash(family, offset)
    return [translate(hash, text)]
  }
  // A packet that raced with a change of the targets may get a number that is gone by now, so a second rule falls back
  // to the first target.
  return [addresses.length, 1].map((turns) =>
    translate({ count: turns, offset }, `numgen inc mod ${turns} offset ${offset}`),
  )
}

/** Says where the new port comes from. nf_tables cannot add to a port, so a shifted range gets an element for each port. */
function portSource(contents: Contents, port: ServicePortState, targets: Targets, tag: number): PortSource {
  if (port.count === 1) return "with-address"
  const first = targets.stage === 0 ? port.hostPort : port.transitPort
  if (first === targets.port) return "unchanged"
  const map = `range-ports${port.family}`
  const elements = setOf(contents, map)
  const prefix = markPart(tag)
  for (let at = 0; at < port.count; at++) elements.set(prefix + keyPart(first + at, 2), portValue(targets.port + at))
  return { map, tag, field: DESTINATION_PORT }
}
