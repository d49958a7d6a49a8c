/**
 * Extends `PARTS`, the table of a network's rules, routes and services, with what a lab needs: their names in lab.json,
 * their commands and their order.
 */
import type { Client } from "../../client/client.ts"
import type { ExistingPart, PartKind, RequestedPart } from "../../model/file/parts.ts"
import { mappingsOverlap, parsePortMapping } from "../../model/ports/port-mapping.ts"
import type { ViewOf } from "../../model/resources.ts"
import { ruleOptions } from "../../model/rules/settings.ts"
import type { ServiceSpec } from "../../model/services/service.ts"
import { newSettings, vipsOf, withDefaults } from "../../model/services/settings.ts"
import { interfacesOf, qualifiedName, routeName, routerWords, ruleName, type Topology } from "../topology.ts"
import { nameAddWords } from "../../model/dns/settings.ts"

/** A rule, route or service of a lab file. `network` is the lab's name of the network, which ends in its tenant. */
export type LabPart<K extends PartKind> = RequestedPart<K> & { network: string }

/**
 * A rule, route or service as the API lists it. `relay` is the router endpoint of a route; `fromLabels` marks a service
 * that was created from labels.
 */
export type ObservedPart<K extends PartKind> = ExistingPart<K> & {
  id: string
  network: string
  relay?: string
  fromLabels?: boolean
}

export type ObservedParts = { [K in PartKind]?: readonly ObservedPart<K>[] }

/** The stages of `lab up` at which parts (rules, routes and services) are changed, in their order. */
export type Stage =
  /** The part is removed before workloads and networks are, because it holds addresses or ports. */
  | "release"
  /** The part is added before a network closes and old rules go, so that no allowed connection is refused. */
  | "allow"
  /** The part is changed when the networks exist, and before workloads start. */
  | "change"
  /** The part is added after the workloads, so that it gets no address that the file has for a workload. */
  | "allocate"
  /** The part's address is always chosen by the cluster, so it is added when all fixed addresses are taken. */
  | "last"

/** An `ovl` command, and the request that it makes. */
export interface PartCommand {
  words: string[]
  /** The line that `lab up` shows while the request runs. */
  progress?: string
  perform(client: Client): Promise<unknown>
}

type ListInLab = <P extends `${PartKind}s`>(plural: P) => Promise<ViewOf<P>[]>

interface LabPartRow<K extends PartKind> {
  /** Returns the parts (rules, routes or services) of the lab's file. Parts with fixed addresses come first. */
  listed(topology: Topology): readonly LabPart<K>[]
  /** Reads the existing parts of all tenants. */
  observe(list: ListInLab): Promise<ObservedPart<K>[]>
  /** Returns the part's name in lab.json. Earlier releases have saved these names, so they must not change. */
  savedName(part: LabPart<K> | ObservedPart<K>): string
  /** Returns the settings that the part has after its creation. */
  created(part: LabPart<K>): ExistingPart<K>
  stageOfCreation(part: LabPart<K>): Stage
  stageOfRemoval: Stage
  /** True if `network rm` refuses a network with such a part. Other parts are removed with their network. */
  blocksNetworkRemoval?: true
  /** True if the part must be created again even without a difference. `leaving` has the nodes that leave the lab. */
  mustReplace?(found: ObservedPart<K>, topology: Topology, leaving: ReadonlySet<string>): boolean
  create(part: LabPart<K>): PartCommand
  /** Returns the command that updates the part in place. Without this method, a part that differs is replaced. */
  update?(part: LabPart<K>, found: ObservedPart<K>): PartCommand
  /** Returns the argument of `ovl KIND rm` for the part. The default is the part's id. */
  reference?(found: ObservedPart<K>): string
  /** Returns the arguments of `ovl KIND rm`, if the command does not take the reference of the API. */
  removalArguments?(found: ObservedPart<K>): string[]
}

export const LAB_PARTS: { [K in PartKind]: LabPartRow<K> } = {
  rule: {
    listed: ({ rules = [] }) => rules,
    observe: (list) => list("rules"),
    savedName: ruleName,
    created: (rule) => rule,
    stageOfCreation: () => "allow",
    stageOfRemoval: "change",
    create: (rule) => ({
      words: ["rule", "add", rule.network, ...ruleOptions(rule)],
      perform: (client) => client.create("rules", rule),
    }),
  },
  route: {
    listed: ({ routes = [] }) => routes,
    observe: (list) => list("routes"),
    savedName: routeName,
    created: (route) => route,
    stageOfCreation: ({ nodes }) => (nodes ? "last" : "change"),
    stageOfRemoval: "change",
    // A node that leaves and joins again under the same name is a new node, so its routes are created again.
    mustReplace: ({ nodes = [] }, _topology, leaving) => nodes.some((node) => leaving.has(node)),
    create(route) {
      const from = route.from === "any" ? [] : ["--from", route.from]
      return {
        words: ["route", "add", route.network, "--to", route.to, ...routerWords(route), ...from],
        perform: (client) => client.create("routes", route),
      }
    },
  },
  service: {
    listed: ({ services = [] }) => services.toSorted((a, b) => vipsOf(b).length - vipsOf(a).length),
    observe: async (list) => (await list("services")).map((view) => ({ ...view, vips: vipsOf(view) })),
    savedName: qualifiedName,
    created: (spec) => ({ name: spec.name, vips: vipsOf(spec), ...newSettings(spec.name, spec) }),
    stageOfCreation: () => "allocate",
    stageOfRemoval: "release",
    blocksNetworkRemoval: true,
    mustReplace: holdsWhatOthersGet,
    create: (spec) => ({
      words: ["service", "create", spec.name, "--network", spec.network, ...serviceWords(spec)],
      progress: `service ${spec.name}`,
      perform: (client) => client.create("services", spec),
    }),
    update(spec, found) {
      const complete = withDefaults(spec, found)
      const { name, network, ...settings } = complete
      const unpublish = spec.publish?.length ? [] : ["--unpublish"]
      return {
        words: ["service", "update", qualifiedName(spec), ...serviceWords(complete), ...unpublish],
        perform: (client) => client.updateService(qualifiedName(spec), settings),
      }
    },
    reference: qualifiedName,
  },
  name: {
    listed: ({ names = [] }) => names,
    observe: (list) => list("names"),
    savedName: ({ network, name }) => `${network} ${name}`,
    created: (spec) => spec,
    stageOfCreation: () => "change",
    stageOfRemoval: "change",
    create: (spec) => ({ words: nameAddWords(spec.network, spec), perform: (client) => client.create("names", spec) }),
    removalArguments: ({ network, name }) => [network, name],
  },
}

/**
 * Returns whether the service holds an address or published port that the file gives to another service or workload.
 * Such a service is replaced, because no order of updates lets two services exchange an address or a port.
 */
function holdsWhatOthersGet(found: ObservedPart<"service">, { services = [], workloads }: Topology): boolean {
  const others = services.filter((each) => qualifiedName(each) !== qualifiedName(found))
  const isNear = ({ network }: { network: string }) => network === found.network
  const nearInterfaces = workloads.flatMap(interfacesOf).filter(isNear)
  const addresses = [
    ...others.filter(isNear).flatMap(vipsOf),
    ...nearInterfaces.flatMap((each) => [each.address, each.address6]),
  ]
  const ports = others.flatMap(({ publish = [] }) => publish.map(parsePortMapping))
  return (
    found.vips.some((vip) => addresses.includes(vip)) ||
    found.publish.some((mapping) => ports.some((other) => mappingsOverlap(mapping, other)))
  )
}

function serviceWords(spec: ServiceSpec): string[] {
  return optionWords({
    "--port": spec.ports,
    "--select": spec.select,
    "--check": spec.check,
    "--interval": inMs(spec.intervalMs),
    "--vip": vipsOf(spec),
    "--publish": spec.publish,
    "--check-host": spec.checkHost,
    "--check-port": spec.checkPort,
    "--check-timeout": inMs(spec.checkTimeoutMs),
    "--check-failures": spec.checkFailures,
    "--affinity": spec.affinity,
    "--prefer": spec.prefer,
    "--publish-from": spec.publishFrom,
  })
}

/** Returns each option once for each of its values. An option without a value is left out. */
export function optionWords(options: Record<string, unknown>): string[] {
  return Object.entries(options).flatMap(([option, values]) =>
    [values ?? []].flat().flatMap((each) => [option, `${each}`]),
  )
}

export function inMs(duration: number | undefined): string | null {
  return duration === undefined ? null : `${duration}ms`
}
