/** Writes and compares the table `inet ovl-ingress`: the chains and elements of the ports. `rules.ts` has the rest. */
import { familyOf } from "../../../model/addresses/ip.ts"
import { HOST_NAMESPACE } from "../../../model/kernel/dataplane.ts"
import {
  INGRESS_TARGETS_MAX,
  type IngressPort,
  type IngressState,
  type LimitedEntry,
} from "../../../model/services/ingress.ts"
import { UNSUPPORTED } from "../../../netlink/nfnetlink.ts"
import { jumpValue, keyPart, markPart } from "../../../netlink/nft-elements.ts"
import { deviceNameBytes, dnatByHash, dnatInTurn } from "../../../netlink/nft-rules.ts"
import { PROTOCOL } from "../../../packets/fields.ts"
import { addressHex } from "../../firewall/conntrack.ts"
import { DROP, type FirewallRule, rule } from "../../firewall/rule.ts"
import { type Contents, setOf } from "../../tables/contents.ts"
import { clientHash } from "../client-hash.ts"
import { baseTable } from "./rules.ts"
import { OwnedTable } from "../../tables/owned-table.ts"
import { nullOnErrno } from "../../../linux/errno.ts"

type Base = ReturnType<typeof baseOf>

export class IngressTable {
  /** Kept while its base is the same, so that a change of ports writes only the difference. */
  #kept: { base: Base; table: OwnedTable } | null = null
  /** A state is compared, written and compared again. */
  readonly #contents = new WeakMap<IngressState, Contents>()

  /** Undefined: the table must not exist. */
  matches(state: IngressState | undefined): boolean {
    return nullOnErrno(UNSUPPORTED, () => tableOf(state).matches(this.#contentsOf(state))) ?? false
  }

  /** Returns false if the table was as wanted. Throws `LinuxError`. */
  apply(state: IngressState | undefined): boolean {
    const base = baseOf(state)
    if (!this.#kept || !Bun.deepEquals(this.#kept.base, base)) this.#kept = { base, table: tableOf(state) }
    return this.#kept.table.ensure(this.#contentsOf(state))
  }

  #contentsOf(state: IngressState | undefined): Contents | null {
    return state ? this.#contents.getOrInsertComputed(state, contentsOf) : null
  }
}

function tableOf(state: IngressState | undefined): OwnedTable {
  return new OwnedTable(HOST_NAMESPACE, baseTable(state ?? { transits: [] }))
}

/** What `baseTable` depends on. */
function baseOf(state: IngressState | undefined) {
  return state && { transits: state.transits, hasLimited: state.limited !== undefined }
}

function contentsOf({ ports, nodeAddresses, bridges, limited = [] }: IngressState): Contents {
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
