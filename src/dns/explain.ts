/** Says where a name leads and why. It only describes the results of the lookups that answer queries. */
import type { ClusterState } from "../model/cluster-state.ts"
import type { Explanation, NameTarget } from "../model/dns/explanation.ts"
import { CHOICE_REASONS } from "../model/endpoints/name-choice.ts"
import { type AnswerContext, answerQuestion } from "./answer.ts"
import { queryFor, TYPE } from "./message.ts"
import { answeredAddresses } from "./response.ts"
import { type Host, hostOf } from "./service-names.ts"
import type { DnsClient, Named } from "./workload-names.ts"

const REASONS = {
  ...CHOICE_REASONS,
  node: "a container has this name on that node",
  service: "a service has this name, and passes connections on to its members",
  tasks: "these members of the service pass their check",
  all: "the service has these members, whatever their health",
  member: "a member of the service has this name",
  neighbour: "a container on another driver's network has this name, and Docker answers",
  record: "a record of `ovl name ls` covers this name",
  zone: "a zone of `ovl name ls` covers this name, so the query goes to that zone's servers",
  outside: "no workload, service or record has this name, so the query goes to the host's resolvers",
  ended: "the workload with this name has ended",
  unknown: "no workload, service or record on the asker's networks has this name",
}

/** What the search of a container's networks has found. `link` is the name that the alias of a link stands for. */
export interface ContainerFinding {
  named?: Named
  link?: string
  /** The addresses of the containers that have the name on another driver's network. */
  neighbours?: NameTarget[]
}

/** Explains a name, which must be in lower case. `finding` replaces the lookup for a container of Docker. */
export function explainName(
  context: AnswerContext & { clusterState: ClusterState },
  client: DnsClient,
  name: string,
  finding?: ContainerFinding,
): Explanation {
  const because = (reason: keyof typeof REASONS, targets: NameTarget[] = []): Explanation => {
    const link = finding?.link ? `the asker's link leads to ${finding.link}, and ` : ""
    return { targets, reason, why: link + REASONS[reason] }
  }
  const found = context.names.find(client, name)
  const named = finding ? finding.named : typeof found === "object" && found.known
  if (named) return because(reasonOf(named), targetsOf(context.clusterState, client, named))
  if (finding?.neighbours) return because("neighbour", finding.neighbours)
  const queries = [TYPE.A, TYPE.AAAA].flatMap((type) => queryFor(name, type) ?? [])
  const outcomes = queries.map((query) => answerQuestion(context, client, query, "tcp"))
  if (outcomes.some((each) => "forward" in each)) return because("outside")
  const own = outcomes.flatMap((each) => ("own" in each ? each : []))
  if (own.length === 0) return because(found === "ended" ? "ended" : "unknown")
  if (own.some((each) => "zone" in each.own)) return because("zone")
  const addresses = own.flatMap(({ own, query }) => ("message" in own ? answeredAddresses(query, own.message) : []))
  return because(
    "record",
    addresses.map((address) => ({ address })),
  )
}

function reasonOf({ members, hosts, reason }: Named): keyof typeof REASONS {
  if (!members) return reason ?? "member"
  return hosts ? members.scope : "service"
}

function targetsOf(clusterState: ClusterState, client: DnsClient, named: Named): NameTarget[] {
  const { addresses = [], hosts = [], members } = named
  if (members && !named.hosts) {
    const network = clusterState.nameOf("networks", members.service.networkId)
    return addresses.map((address) => ({ address, service: members.service.name, network }))
  }
  const own = (client.endpoints ?? []).map(hostOf).filter((each) => addresses.includes(each.addresses[0]!))
  const describe = ({ endpoint: { workload, nodeId, networkId }, addresses }: Host) => {
    const place = { node: clusterState.nameOf("nodes", nodeId), network: clusterState.nameOf("networks", networkId) }
    return addresses.map((address) => ({ address, workload, ...place }))
  }
  return [...own, ...hosts].flatMap(describe)
}
