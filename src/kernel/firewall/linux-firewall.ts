/**
 * The firewall of this host: iptables rules, the table `inet ovl`, routing rules for replies, and tracked connections.
 */
import { runBlocking, type Steps } from "../../base/steps.ts"
import { bareIp } from "../../model/addresses/ip.ts"
import { EGRESS_BRIDGE_NAME, HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { type FirewallState, portsOfFamily, type PublishedPort } from "../../model/kernel/firewall.ts"
import type { ServicePortState, ServicePortsState } from "../../model/services/ports.ts"
import { PAIR_RANGES } from "../../model/services/transit.ts"
import { addr, link, type NetlinkSocket } from "../../netlink/index.ts"
import { endConnections } from "../services/end-connections.ts"
import { staleServicePortConnections } from "../services/ports/stale-connections.ts"
import { ServicePortsTable } from "../services/ports/table.ts"
import { deleteSurplusRules } from "../routing/host-routing-rules.ts"
import type { SavedHostState } from "../saved-host-state.ts"
import {
  allConnections,
  connectionFilters,
  deleteConnections,
  staleConnections,
  untranslatedConnections,
} from "./conntrack.ts"
import { applyDockerExceptions, DOCKER_EXCEPTION, dockerExceptionsMatch } from "./docker-exceptions.ts"
import { HostRules } from "./host-rules.ts"
import { HostTable } from "./host-table.ts"
import type { InstalledJump } from "./installed-rules.ts"
import { isMappable, portFamilies } from "./port-map.ts"
import { addReplyRoutes, compareReplyRoutes, hasReplyRouteChanges } from "./reply-routes.ts"
import { RulesetCache } from "./ruleset-cache.ts"
import { UserRulesReader } from "./user-chains.ts"
import type { Problem } from "../../model/problem.ts"

const NO_PORTS: readonly ServicePortState[] = []

/** Implements the firewall methods of `Kernel`, which documents them. */
export class LinuxFirewall {
  readonly userRules = new UserRulesReader()
  private readonly table = new HostTable()
  private readonly servicePorts = new ServicePortsTable()
  private readonly rules: HostRules
  private readonly cache = new RulesetCache()

  /** `onWritten` is called after each change of the rules. */
  constructor(
    private readonly host: NetlinkSocket,
    saved: SavedHostState,
    private readonly onWritten: () => void,
  ) {
    this.rules = new HostRules(saved, this.userRules)
  }

  get conflicts(): Problem[] {
    return this.rules.conflicts
  }

  get isNative(): boolean {
    return this.rules.isNative
  }

  *difference(state: FirewallState): Steps<string[]> {
    const { circumstances } = this.rules
    const remember = circumstances ? this.cache.lookUp(HOST_NAMESPACE, [state, circumstances]) : () => {}
    const difference: string[] = []
    if (remember !== "matches") {
      const mayMap = mayMapPorts(yield* this.rules.portJumps(state))
      difference.push(...(yield* this.rules.difference(state, mayMap && this.table.hasPortMap)))
      if (!this.table.matches(mayMap ? state : withoutPorts(state)))
        difference.push("nf_tables: the table inet ovl is missing or has other rules")
      if (!this.servicePorts.matches(state.servicePorts))
        difference.push("nf_tables: the table inet ovl-ingress differs")
      if (!dockerExceptionsMatch(state)) difference.push(`${DOCKER_EXCEPTION} differs`)
      if (difference.length === 0) remember()
    }
    if (hasReplyRouteChanges(compareReplyRoutes(this.host, state)))
      difference.push("ip rule: ovl's routing rules are missing or changed")
    return difference
  }

  /**
   * Writes the firewall in a safe order. The filters of the table `inet ovl` come first. The first published port is
   * translated only once iptables admits and masquerades its connections. Ports that move between iptables rules and
   * the maps are written to their new place first.
   */
  *apply(state: FirewallState): Steps<boolean> {
    const jumps = yield* this.rules.portJumps(state)
    const mayMap = mayMapPorts(jumps)
    const isTableFirst = mayMap && jumps.length > 0
    let changedTable = this.table.apply(isTableFirst ? state : withoutPorts(state))
    const { hasPortMap } = this.table
    const { wrote, sourceNatWasMissing } = yield* this.rules.apply(state, mayMap && hasPortMap)
    if (!isTableFirst && mayMap && portFamilies(state).length > 0)
      changedTable = this.table.apply(state) || changedTable
    const fellBack = hasPortMap !== this.table.hasPortMap
    if (fellBack) yield* this.rules.apply(state, false)
    const routingRules = compareReplyRoutes(this.host, state)
    addReplyRoutes(this.host, routingRules)
    const changedServicePorts = yield* this.applyServicePorts(state.servicePorts)
    // A routing rule must stay as long as the table sets its mark.
    deleteSurplusRules(this.host, routingRules)
    const changedDocker = applyDockerExceptions(state)
    if (!wrote && !changedTable && !fellBack && !changedServicePorts && !changedDocker)
      return hasReplyRouteChanges(routingRules)
    this.onWritten()
    if (sourceNatWasMissing && state.egress !== null) yield* this.deleteUntranslatedConnections(state.egress)
    return true
  }

  changePorts(state: FirewallState, gone: readonly PublishedPort[], added: readonly PublishedPort[]): boolean {
    const families = portFamilies(state)
    if (!this.table.hasPortMap || families.length === 0 || ![...gone, ...added].every(isMappable)) return false
    // Changing map elements suffices unless a family gains its first port or loses its last, which changes iptables
    // rules too.
    const keepsRules = families.every((family) => {
      const count = (ports: readonly PublishedPort[]) => portsOfFamily(ports, family).length
      const after = count(state.egress!.published)
      return after > 0 === after - count(added) + count(gone) > 0
    })
    if (!keepsRules || !this.table.changePorts(state, gone, added)) return false
    this.onWritten()
    return true
  }

  deleteStaleConnections(changed: readonly PublishedPort[], published: readonly PublishedPort[]): Steps<number> {
    const isStale = staleConnections(changed, published, this.ownAddresses())
    return deleteConnections(connectionFilters(changed), isStale)
  }

  deleteStaleServicePortFlows(
    changed: readonly ServicePortState[] | null,
    current: () => readonly ServicePortState[],
  ): Steps<number> {
    const ports = changed?.flatMap(({ family, protocol, hostPort, transitPort, count }) =>
      [...new Set([hostPort, transitPort])].map((each) => ({
        protocol,
        hostPort: each,
        count,
        to: PAIR_RANGES[family],
      })),
    )
    const filters = ports ? connectionFilters(ports) : allConnections([4, 6])
    return endConnections(filters, staleServicePortConnections(current, this.ownAddresses()))
  }

  /**
   * Writes or removes the table for services' ports. Before a removal it deletes the table's connections, whose packets
   * would otherwise still be translated and leave by the default route.
   */
  private *applyServicePorts(state: ServicePortsState | undefined): Steps<boolean> {
    if (!state && this.servicePorts.matches(state)) return false
    if (!state) yield* this.deleteStaleServicePortFlows(null, () => NO_PORTS)
    return yield* this.servicePorts.apply(state)
  }

  /**
   * Removes the tables `inet ovl` and `inet ovl-ingress`, ovl's rules in Docker's table, and the routing rules for
   * replies. Returns a line for each object.
   */
  removeTable(): string[] {
    return [
      ...(this.table.apply({ egress: null }) ? ["nf_tables inet ovl"] : []),
      ...(runBlocking(this.applyServicePorts(undefined)) ? ["nf_tables inet ovl-ingress"] : []),
      ...(applyDockerExceptions({}) ? [DOCKER_EXCEPTION] : []),
      ...(this.removeReplyRoutes() ? ["ip rules"] : []),
    ]
  }

  private removeReplyRoutes(): boolean {
    const changes = compareReplyRoutes(this.host, { egress: null })
    addReplyRoutes(this.host, changes)
    deleteSurplusRules(this.host, changes)
    return hasReplyRouteChanges(changes)
  }

  /** Removes the rules of iptables. Returns a line for each family that had some. */
  removeRules(): string[] {
    return runBlocking(this.rules.remove())
  }

  /** Lists ovl's chains and jumps as sorted lines. */
  listRules(): string[] {
    return runBlocking(this.rules.list())
  }

  /**
   * Deletes workloads' connections that began while source NAT was missing. Without an egress bridge there are none.
   */
  private *deleteUntranslatedConnections({ subnet, ipv6 }: NonNullable<FirewallState["egress"]>): Steps<void> {
    if (link.indexOf(this.host, EGRESS_BRIDGE_NAME) === null) return
    const isStale = untranslatedConnections([subnet, ...(ipv6 ? [ipv6.subnet] : [])], this.ownAddresses())
    yield* deleteConnections(allConnections(ipv6 ? [4, 6] : [4]), isStale)
  }

  private ownAddresses(): string[] {
    return addr.list(this.host).map(({ address }) => bareIp(address))
  }
}

/**
 * Returns true if no other rule precedes the jumps to the published ports, so that the nf_tables maps of ports may be
 * used. A preceding rule may redirect or exempt a port, and takes effect only if the ports are iptables rules too.
 */
function mayMapPorts(portJumps: readonly InstalledJump[]): boolean {
  return portJumps.every(({ isFirst }) => isFirst)
}

function withoutPorts(state: FirewallState): FirewallState {
  return { ...state, egress: state.egress && { ...state.egress, published: [] } }
}
