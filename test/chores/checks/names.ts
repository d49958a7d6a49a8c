/** Each workload asks its name server for every name, alias, record and zone that the walk uses. Every node lists the records. */
import { readFileSync } from "node:fs"
import { canonicalIp } from "../../../src/model/addresses/ip.ts"
import { addressesIn, ask } from "../../support/dns.ts"
import {
  endpointsOf,
  hasOpenEgress,
  hasQuorum,
  hostOf,
  isContainer,
  isOn,
  isRunning,
  liveWorkloads,
  type Model,
  named,
  type Service,
  type Workload,
} from "../model.ts"
import { answersTo } from "../reachability.ts"
import { hasEgress } from "../routing.ts"
import type { Site } from "../site.ts"
import { CONTAINER_NAMES } from "../steps/containers.ts"
import { NAMESPACE_NAMES } from "../steps/namespaces.ts"
import { selectedBy } from "../steps/services.ts"
import { ALIASES, WORKLOAD_NAMES } from "../steps/workloads.ts"
import { bareName } from "../tenancy.ts"
import { type Check, differences, namespaceOf, type Problem, processDirectory } from "./check.ts"
import { isSettled } from "./services.ts"
import { NAME_ADDRESSES, NAME_IN_ZONE, RECORD_NAMES, ZONE } from "../steps/own-names.ts"
import type { NameView } from "../../../src/model/dns/name.ts"

const NAMES = [...WORKLOAD_NAMES, ...NAMESPACE_NAMES, ...CONTAINER_NAMES, ...ALIASES]
const DOCKER_RESOLVER = "127.0.0.11"
const TIMEOUT_MS = 2_000

export function gatewaysOf(workload: Workload): string[] {
  return endpointsOf(workload).flatMap(({ network }) =>
    network.hasGateway ? network.subnet!.replace("0/24", "1") : [],
  )
}

/** An attached namespace has no resolv.conf. */
function nameServersOf(site: Site, workload: Workload): string[] {
  if (isContainer(workload)) return [DOCKER_RESOLVER]
  if (workload.kind === "namespace") return gatewaysOf(workload)
  const text = readFileSync(`${processDirectory(site, workload)}/root/etc/resolv.conf`, "utf8")
  return text.match(/(?<=^nameserver ).*/gm) ?? []
}

async function queriesOf(site: Site, model: Model, from: Workload): Promise<Problem[]> {
  const [server] = nameServersOf(site, from)
  const gateways = isContainer(from) ? [DOCKER_RESOLVER] : gatewaysOf(from)
  if (server === undefined ? gateways.length > 0 : !gateways.includes(server))
    return [
      { kind: "name server", text: `${from.name} asks ${server ?? "no server"}; it has the gateways [${gateways}]` },
    ]
  if (server === undefined || from.links.some(({ lost }) => lost.includes("address"))) return []
  const namespace = namespaceOf(site, from)
  const query = async (name: string, type: "A" | "AAAA"): Promise<Problem[]> => {
    const { must, may } = answersTo(model, from, name)
    const isOfType = (address: string) => address.includes(":") === (type === "AAAA")
    if (type === "AAAA" && !may.some(isOfType)) return []
    const answer = await ask(namespace, server, name, type, { timeoutMs: TIMEOUT_MS })
    const found = answer.split(/[; ]/).flatMap((word) => canonicalIp(word) ?? [])
    const expected = must.filter(isOfType)
    const isRight = expected.every((each) => found.includes(each)) && found.every((each) => may.includes(each))
    // A name with addresses of the other family only has an empty answer (RFC 2308 2.2).
    const isEmpty = answer.includes("NXDOMAIN") ? must.length === 0 : answer.includes("NOERROR") && !may.every(isOfType)
    // Docker's resolver answers the names that ovl does not have, with a code of its choice.
    const isLeftToDocker = isContainer(from) && answer !== "silence"
    if (isRight && (found.length > 0 || isEmpty || isLeftToDocker)) return []
    const text = `${from.name} asks ${server} for ${type} of ${name}: expected ${expected.join(" ") || "NXDOMAIN"}, got ${answer}`
    return [{ kind: "name", text }]
  }
  const queryMembers = async (service: Service): Promise<Problem[]> => {
    const domain = `${bareName(service.name)}.${bareName(service.network)}`
    const answer = await ask(namespace, server, `all.${domain}`, "SRV", { timeoutMs: TIMEOUT_MS, edns: 1_232 })
    const expected = selectedBy(model, service).map(({ name }) => `${bareName(name)}.${domain}`)
    return differences("SRV targets", from.name, expected, answer.match(/(?<= SRV 1 1 \d+ )[^;]+/g) ?? [])
  }
  const queryOwnName = async (name: string, asked: string): Promise<Problem[]> => {
    const records = model.ownNames.filter((each) => each.name === name)
    if (records.length === 0 || !hasQuorum(model)) return []
    const answer = await ask(namespace, server, asked, "A", { timeoutMs: TIMEOUT_MS })
    const found = addressesIn(answer).filter((each) => NAME_ADDRESSES.includes(each))
    const own = records.filter(({ network }) => isOn(from, network)).map(({ address }) => address)
    // The model does not know which of a workload's networks comes first.
    const expected = own.find((each) => found.includes(each)) ?? own[0]
    return differences(`addresses of ${name}`, from.name, expected ? [expected] : [], found)
  }
  const queries = NAMES.flatMap((name) => [query(name, "A"), query(name, "AAAA")])
  return (
    await Promise.all([
      ...queries,
      ...RECORD_NAMES.map((name) => queryOwnName(name, name.replace("*", "wiki"))),
      ...(reachesZoneServers(model, from) ? [queryOwnName(ZONE, NAME_IN_ZONE)] : []),
      ...settledServicesOf(model, from).map(queryMembers),
    ])
  ).flat()
}

/** A query of a zone leaves as the workload's own packet, and the zones' servers are outside. */
function reachesZoneServers(model: Model, from: Workload): boolean {
  return hasEgress(from) && !hasOpenEgress(from) && !model.closedEgress.some((network) => isOn(from, network))
}

/** Returns the services whose SRV records a workload gets, as far as the model is certain of their members. */
function settledServicesOf(model: Model, from: Workload): Service[] {
  if (!isSettled(model)) return []
  const live = liveWorkloads(model)
  return model.services
    .filter(({ network }) => isOn(from, network) && named(model.networks, network)?.hasGateway)
    .filter((service) => selectedBy(model, service).every((each) => live.includes(each)))
}

function listedNames(site: Site, model: Model): Problem[] {
  const expected = model.ownNames.map(({ network, name, address }) => `${network} ${name} ${address}`)
  const lineOf = ({ network, name, to, forward }: NameView) => `${network} ${name} ${to ?? forward}`
  return model.hosts
    .filter((host) => hasQuorum(model) && isRunning(host) && host.tenants === null)
    .flatMap(({ name }) =>
      differences("records and zones", name, expected, site.node(name).get<NameView[]>("names").map(lineOf)),
    )
}

export const names: Check = async (site, model) => {
  const clients = liveWorkloads(model).filter((each) => isRunning(hostOf(model, each)) && endpointsOf(each).length > 0)
  const answers = await Promise.all(clients.map((from) => queriesOf(site, model, from)))
  return [...answers.flat(), ...listedNames(site, model)]
}
