/**
 * Reads the host's firewall rules and reports those of other programs that drop VXLAN or the traffic of workloads. Only
 * the text of the rules is examined; the probes of the paths show the actual effect.
 */
import { OvlError } from "../../base/errors.ts"
import { VXLAN_PORT } from "../../base/limits.ts"
import { ownTables, sharedTables } from "../../kernel/firewall/backends.ts"
import { hasIptables, type SavedTables, targetOf, usesLegacy } from "../../kernel/firewall/iptables.ts"
import { parseListing } from "../../kernel/causes/nft-verdict.ts"
import { changeoverHint, heldInFormer, leftBehind, type UserChain } from "../../kernel/firewall/user-chains.ts"
import { EGRESS_BRIDGE_NAME } from "../../model/kernel/dataplane.ts"
import { CHAIN_PREFIX, NATIVE_TABLE_PREFIX, USER_CHAIN } from "../../model/kernel/firewall.ts"
import { type Check, failed, type Finding, findingsOrError, ok, skipped, warning } from "../check.ts"
import type { DoctorContext } from "../context.ts"
import { isRunning, outputOf } from "../host-programs.ts"
import { type NativeFacts, nativeRuleFindings, VXLAN_FINDING } from "./native-firewall.ts"
import { RULESET_FILES, savedRulesetFindings } from "./saved-ruleset.ts"
import { avoidsPlainVxlan } from "./paths.ts"

const REFUSALS = new Set(["DROP", "REJECT"])
const NO_RULES_READ = skipped("not checked: nft cannot list the rules", "install the package nftables, and run as root")
const NATIVE_TABLES_UNREAD: Finding = { ...NO_RULES_READ, name: "firewall: nftables" }

export const iptablesVariant: Check = {
  name: "iptables",
  run(context): Finding[] {
    const chains = context.userChains
    const ofUserRules = chains.filter(({ hasRules }) => hasRules).flatMap((each) => userRuleFindings(each, chains))
    // An obsolete chain comes first, because its name must be free for the next move.
    const obsolete = context.obsoleteUserChains.map(({ message, hint }) => warning(message, hint))
    if (obsolete.length + ofUserRules.length > 0) return [...obsolete, ...ofUserRules]
    const version = hasIptables(4) ? outputOf("iptables", ["--version"]) : null
    if (version !== null)
      return [iptablesVariantFinding(version, outputOf("iptables-legacy-save", []), outputOf("iptables-nft-save", []))]
    const isInPlace = chains.some(({ family, place, isUsed }) => family === 4 && place === sharedTables && isUsed)
    const tables = isInPlace ? "ip filter, nat, raw and mangle" : `ip ${NATIVE_TABLE_PREFIX}*`
    return [ok(`not installed; ovl writes its rules to the native tables ${tables}`)]
  },
}

/**
 * Reports the administrator's rules in the chain OVL-USER that keep ovl from moving its rules to the tables of
 * iptables, or that were left behind when ovl's rules moved.
 */
function userRuleFindings(chain: UserChain, all: readonly UserChain[]): Finding[] {
  const { family, place, isUsed } = chain
  if (place === ownTables) {
    if (!hasIptables(family)) return []
    return [
      warning(
        `installed, but ovl's rules stay in its native tables while you have rules in their ${USER_CHAIN}`,
        changeoverHint(family),
      ),
    ]
  }
  if (isInFormerBackend(chain)) {
    const { message, hint } = heldInFormer(family, place)
    return [failed(message, hint)]
  }
  const used = all.find((each) => each.family === family && each.isUsed)
  if (isUsed || !used) return []
  // While the administrator's rules keep ovl in its former tables, the rules here are copies that prepare the move.
  if (used.hasRules && (used.place === ownTables || isInFormerBackend(used))) return []
  const { message, hint } = leftBehind(family, place, used.place)
  return [failed(message, hint)]
}

/** Returns true if ovl's rules are in iptables-nft while `iptables` is iptables-legacy, or the other way round. */
function isInFormerBackend({ family, place, isUsed }: UserChain): boolean {
  return isUsed && place !== ownTables && hasIptables(family) && usesLegacy(family) === (place === sharedTables)
}

/**
 * Warns of other programs' rules in the iptables backend that ovl does not use. The kernel applies the rules of both
 * backends, but the other checks see only ovl's. `legacy` and `modern` are each backend's rules, or null if they are
 * not readable. Exported for tests.
 */
export function iptablesVariantFinding(version: string, legacy: string | null, modern: string | null): Finding {
  const [uses, otherFamily, other] = version.includes("nf_tables")
    ? ["nf_tables", "legacy", legacy]
    : ["legacy", "nf_tables", modern]
  if (other !== null && hasRules(other))
    return warning(
      `rules of other programs in the ${otherFamily} backend; ovl's rules are in ${uses}`,
      "packets must pass both: move all rules to one backend (iptables-legacy-save, iptables-nft-save)",
    )
  return ok(`${version.trim()}${other === null ? "" : ", no rules in the other backend"}`)
}

export const foreignRules: Check = {
  name: "firewall",
  async run(context): Promise<Finding[]> {
    const manager = managerOf(context.rules)
    const drops = vxlanFindings(context.rules, manager)
    const isAvoided = drops.length > 0 && (await avoidsPlainVxlan(context))
    const ofVxlan = isAvoided ? drops.map((each): Finding => ({ ...each, level: "warning" })) : drops
    const ofIpv4 = context.userChains.filter(({ family }) => family === 4)
    const isElsewhere = ofIpv4.some((chain) => chain.place === ownTables || isInFormerBackend(chain))
    const ofForwarding = forwardFindings(context.rules, isElsewhere)
    const facts = await daemonFacts(context)
    const native = findingsOrError(() => nativeFindings(context, facts))
    const blocksVxlan = native.some(({ name, level }) => name === VXLAN_FINDING && level === "failed")
    const isNativeAvoided = blocksVxlan && (await avoidsPlainVxlan(context))
    const ofNative = native.map(
      (each): Finding => (isNativeAvoided && each.name === VXLAN_FINDING ? { ...each, level: "warning" } : each),
    )
    const found = [...ofVxlan, ...ofForwarding, ...ofNative, ...RULESET_FILES.flatMap(savedRulesetFindings)]
    if (found.some((each) => each !== NATIVE_TABLES_UNREAD)) return found
    const where = found.length > 0 ? " in iptables" : ""
    const suffix = manager === null ? "" : `; ${manager} is active`
    return [ok(`no rule against VXLAN or forwarding found${where}${suffix}`), ...found]
  },
}

type DaemonFacts = Pick<NativeFacts, "failing" | "isRelay">

async function daemonFacts(context: DoctorContext): Promise<DaemonFacts> {
  const answers = await context.daemonAnswers()
  if (answers instanceof OvlError) return { failing: [], isRelay: false }
  const { node, tunnel, observations = [] } = answers.status
  return {
    failing: observations.filter(({ state }) => state === "failing").map((each) => each.function),
    isRelay: node.role === "server" && (tunnel?.peers.length ?? 0) >= 2,
  }
}

function nativeFindings(context: DoctorContext, facts: DaemonFacts): Finding[] {
  const json = outputOf("nft", ["--json", "list", "ruleset"])
  if (json === null) return [hasIptables(4) ? NATIVE_TABLES_UNREAD : NO_RULES_READ]
  return nativeRuleFindings(parseListing(json), { ...context.underlay(), isIptablesRead: hasIptables(4), ...facts })
}

/** Finds rules of other programs that drop VXLAN, and an INPUT policy that drops it. Exported for tests. */
export function vxlanFindings(tables: SavedTables, manager: string | null): Finding[] {
  const found: Finding[] = []
  for (const [table, { chains }] of tables)
    for (const [chain, rules] of chains) {
      if (chain.startsWith(CHAIN_PREFIX)) continue
      for (const rule of rules)
        if (dropsVxlan(rule)) found.push(droppedBy(`iptables -t ${table} -A ${chain} ${rule}`, rule))
    }
  const filter = tables.get("filter")
  const dropsByPolicy = filter !== undefined && filter.policies.get("INPUT") !== "ACCEPT"
  if (found.length === 0 && dropsByPolicy && !inputMayAcceptVxlan(filter.chains))
    found.push(
      warning(
        `INPUT drops what no rule accepts, and no rule accepts UDP port ${VXLAN_PORT}`,
        openPortsHint(manager),
        VXLAN_FINDING,
      ),
    )
  return found
}

function droppedBy(line: string, rule: string): Finding {
  const isForAll = !/(^| )(-s|-d|-i|-o|-m (limit|hashlimit|connlimit|length|conntrack|state|owner|mark|set))\b/.test(
    rule,
  )
  const hint = "delete the rule, or insert one before it that accepts packets from the other nodes"
  return (isForAll ? failed : warning)(`a rule drops VXLAN: ${line}`, hint, VXLAN_FINDING)
}

function dropsVxlan(rule: string): boolean {
  return REFUSALS.has(targetOf(rule)) && namesVxlan(rule)
}

/** Whether the rule matches UDP port 4789, alone, in a range or in a list. */
function namesVxlan(rule: string): boolean {
  const portList = /(?:^| )--(?:dport|dports|destination-port|destination-ports) (\S+)/.exec(rule)?.[1]
  if (portList === undefined || / ! --dport/.test(rule) || !/-p (udp|17)\b/.test(rule)) return false
  return portList.split(",").some((part) => {
    const [first = 0, last = first] = part.split(":").map(Number)
    return first <= VXLAN_PORT && VXLAN_PORT <= last
  })
}

/**
 * Whether a rule that INPUT reaches by jumps may accept VXLAN. Other chains do not count: ufw has some that accept
 * everything.
 */
function inputMayAcceptVxlan(chains: ReadonlyMap<string, readonly string[]>): boolean {
  const reached = new Set(["INPUT"])
  for (const chain of reached) {
    if (chain.startsWith(CHAIN_PREFIX)) continue
    for (const rule of chains.get(chain) ?? []) if (mayMatchVxlan(rule)) reached.add(targetOf(rule))
  }
  return reached.has("ACCEPT")
}

/** Whether the iptables rule names VXLAN's UDP port, or is broad enough that it may match VXLAN packets. */
function mayMatchVxlan(rule: string): boolean {
  if (/-i lo\b/.test(rule)) return false
  if (namesVxlan(rule)) return true
  const isNarrow = /(--dport|--sport|--ctstate|--state|-p (tcp|icmp|6|1|ipv6-icmp)\b|--icmp-type|--pkt-type|-d )/.test(
    rule,
  )
  return !isNarrow
}

function openPortsHint(manager: string | null): string {
  if (manager === "firewalld")
    return `firewall-cmd --permanent --add-port=${VXLAN_PORT}/udp --add-port=8300/tcp && firewall-cmd --reload`
  if (manager === "ufw") return `ufw allow ${VXLAN_PORT}/udp && ufw allow 8300/tcp`
  return `iptables -I INPUT -p udp --dport ${VXLAN_PORT} -s OTHER-NODES -j ACCEPT, and TCP port 8300 likewise`
}

/**
 * Checks whether the FORWARD chain drops the packets of workloads. `isElsewhere` is true if ovl's rules are not in the
 * tables that iptables uses. Exported for tests.
 */
export function forwardFindings(tables: SavedTables, isElsewhere = false): Finding[] {
  const filter = tables.get("filter")
  const rules = filter?.chains.get("FORWARD") ?? []
  const name = "firewall: FORWARD"
  const ours = rules.findIndex((rule) => targetOf(rule) === `${CHAIN_PREFIX}FORWARD`)
  const before = ours < 0 ? [] : rules.slice(0, ours)
  const refusing = before.find((rule) => REFUSALS.has(targetOf(rule)))
  if (refusing !== undefined)
    return [
      failed(
        `a rule before ovl's drops packets of workloads: iptables -A FORWARD ${refusing}`,
        "move it below the jump to OVL-FORWARD, or put your rules into OVL-USER",
        name,
      ),
    ]
  if (filter?.policies.get("FORWARD") !== "DROP") return []
  if (ours >= 0) return [ok("the policy is DROP; ovl's chain accepts packets of workloads before it", name)]
  if (!isElsewhere) return [ok("the policy is DROP; ovl adds rules for workloads when the first one starts", name)]
  return [
    (rules.some((rule) => rule.includes(EGRESS_BRIDGE_NAME)) ? warning : failed)(
      "the policy is DROP, which ovl's rules in other tables do not outweigh: it applies to the packets of workloads",
      `let ovl change over to iptables, or accept \`-i ${EGRESS_BRIDGE_NAME}\`, its replies and translated connections in FORWARD`,
      name,
    ),
  ]
}

function managerOf(tables: SavedTables): "firewalld" | "ufw" | null {
  if ([...(tables.get("filter")?.chains.keys() ?? [])].some((chain) => chain.startsWith("ufw-"))) return "ufw"
  return isRunning("firewalld") ? "firewalld" : null
}

function hasRules(saved: string): boolean {
  return saved.split("\n").some((line) => line.startsWith("-A ") && !line.includes(CHAIN_PREFIX))
}

/** Checks whether firewalld accepts VXLAN from other nodes and the traffic of workloads to the outside. */
export const firewalld: Check = {
  name: "firewalld",
  async run(context): Promise<Finding[]> {
    if (context.firewalld instanceof OvlError) throw context.firewalld
    const blocked = context.blockedByFirewalld
    // firewalld does not run here.
    if (blocked === null) return []
    if (blocked.remedy === "") return [ok("accepts VXLAN and the traffic of workloads")]
    const what = [
      ...(blocked.vxlan ? ["VXLAN from other nodes"] : []),
      ...(blocked.egress ? ["the traffic of workloads to the outside"] : []),
    ].join(" and ")
    const isAvoided = !blocked.egress && (await avoidsPlainVxlan(context))
    if (blocked.isCertain) return [(isAvoided ? warning : failed)(`blocks ${what}`, blocked.remedy)]
    return [warning(`blocks ${what}, unless the zone's further rules allow it`, blocked.remedy)]
  },
}
