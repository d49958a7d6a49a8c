/** Every running node lists the networks, nodes, endpoints, reservations, workloads and keys of the model. */
import type { EndpointView } from "../../../src/model/endpoints/endpoint.ts"
import type { NetworkView } from "../../../src/model/networks/network.ts"
import type { ReservationView } from "../../../src/model/endpoints/reservation.ts"
import type { WorkloadView } from "../../../src/model/workloads/workload.ts"
import type { TestNode } from "../../support/cluster.ts"
import { requestSync } from "../../support/socket-request.ts"
import {
  endpointsOf,
  type Host,
  hasQuorum,
  isContainer,
  linkTo,
  isRunning,
  type Model,
  members,
  type Network,
  named,
  workloadsOn,
} from "../model.ts"
import { addressesOf } from "../reachability.ts"
import { contains } from "../routing.ts"
import { KEY_PREFIX } from "../steps/keys.ts"
import { REGISTERED_NAMES } from "../steps/registry.ts"
import { type Check, differences, type Problem } from "./check.ts"
import { listOfAll, nameIn, serves } from "../tenancy.ts"

/** What the model expects and what the node lists, as lines of the same form. */
type Listing = (node: TestNode, model: Model, host: Host) => [expected: string[], found: string[]]

const line = (...parts: (string | number | false | null | undefined)[]) => parts.filter(Boolean).join(" ")

type Traits = Pick<Network, "secure" | "internal" | "hasGateway" | "allowsSpoof" | "router">

const traits = ({ secure, internal, hasGateway, allowsSpoof, router }: Traits) =>
  line(secure && "secure", internal && "internal", !hasGateway && "no-gateway", allowsSpoof && "allow-spoof", router)

const networks: Listing = (node, model, host) => [
  model.networks
    .filter(({ name }) => serves(host, name))
    .map((each) => line(each.name, each.subnet, each.subnet6, traits(each))),
  node.get<NetworkView[]>(listOfAll(model, "networks")).map((each) => {
    const hasGateway = each.subnets.some(({ gateway }) => gateway !== null)
    const found = { ...each, hasGateway, allowsSpoof: each.allowSpoof, router: each.routers?.join() ?? null }
    return line(nameIn(each.tenant, each.name), ...each.subnets.map(({ subnet }) => subnet), traits(found))
  }),
]

/** A node without a daemon is `alive` until its lease ends; the walk does not wait for that. */
const nodes: Listing = (node, model, host) => {
  const limits = (tenants?: string[] | null) =>
    tenants && `limited to [${tenants.filter((each) => host.tenants?.includes(each) ?? true).sort()}]`
  const runs = (name: string) => named(model.hosts, name)?.state === "running"
  const listed = node.nodes().filter(({ state }) => state !== "left")
  return [
    members(model).map(({ name, role, tenants }) =>
      line(name, role, role === "server" && "voter", runs(name) && "alive", limits(tenants)),
    ),
    listed.map(({ name, role, voter, state, tenants }) =>
      line(name, role, voter && "voter", runs(name) && state, limits(tenants)),
    ),
  ]
}

const withoutLength = (address: string | null) => address?.split("/")[0] ?? null

/** Also records in the model the addresses and interface names that ovl has chosen. */
const endpoints: Listing = (node, model, host) => {
  const ofWorkloads = node
    .get<EndpointView[]>(listOfAll(model, "endpoints"))
    .filter(({ host, wireguard, owner }) => !host && !wireguard && owner?.program !== "route")
  const listed = ofWorkloads.map((each) => ({
    ...each,
    workload: nameIn(each.tenant, each.name.split(".")[0]!),
    network: nameIn(each.tenant, each.network),
    // Docker numbers the interfaces at each start.
    ifname: each.owner?.program === "docker" ? null : each.ifname,
    ip: withoutLength(each.ip),
    ip6: withoutLength(each.ip6),
  }))
  const runs = (name: string) => named(model.hosts, name)?.state === "running"
  const known = model.workloads.filter(({ name }) => serves(host, name))
  const expected = known.flatMap((workload) =>
    endpointsOf(workload).map((link) => {
      const { name, subnet, subnet6 } = link.network
      const onNetwork = listed.filter((each) => each.network === name)
      const own = onNetwork.find((each) => each.workload === workload.name && each.node === workload.host)
      const isUnique = !onNetwork.some(
        (each) => each !== own && ((each.ip && each.ip === own?.ip) || (each.ip6 && each.ip6 === own?.ip6)),
      )
      if (own?.state === "up" && isUnique) {
        if (own.ip && contains(link.network, own.ip) && (link.choices?.includes(own.ip) ?? true)) link.ip ??= own.ip
        if (own.ip6 && contains(link.network, own.ip6)) link.ip6 ??= own.ip6
        link.ifname ??= own.ifname
      }
      const addresses = [
        subnet && (link.ip ?? `(free in ${link.choices ?? subnet})`),
        subnet6 && (link.ip6 ?? `(free in ${subnet6})`),
      ]
      return line(workload.name, workload.host, name, ...addresses, link.ifname, runs(workload.host) && "up")
    }),
  )
  return [
    expected,
    listed.map((each) =>
      line(each.workload, each.node, each.network, each.ip, each.ip6, each.ifname, runs(each.node) && each.state),
    ),
  ]
}

/** A stopped container may have one also where its addresses are not remembered, and on a later network of the name. */
const reservations: Listing = (node, model) => {
  const stopped = model.workloads.filter((each) => isContainer(each) && each.state === "exited")
  const isOpen = ({ container, network, addresses }: ReservationView) => {
    const owner = named(stopped, container)
    const link = owner && linkTo(owner, network)
    return link?.isRemembered === false || (link?.wasRemoved === true && addresses.length === 0)
  }
  return [
    stopped.flatMap(({ name, host, links }) =>
      links
        .filter((link) => link.isRemembered && !link.wasRemoved)
        .map((link) => line(name, host, link.network.name, ...addressesOf(link), link.isFixed && "fixed")),
    ),
    node
      .get<ReservationView[]>("reservations")
      .filter((each) => !isOpen(each))
      .map((each) => line(each.container, each.node, each.network, ...each.addresses, each.fixed && "fixed")),
  ]
}

const workloads: Listing = (node, model, host) => {
  const commands = workloadsOn(model, host).filter((each) => each.kind === "command")
  const nameOf = ({ tenant, name }: WorkloadView) => nameIn(tenant, name)
  const mayRun = (each: WorkloadView) => each.status === "running" && named(commands, nameOf(each))?.mayRun
  const stateOf = (each: WorkloadView) => (each.restarting || mayRun(each) ? "waiting" : each.status)
  return [
    commands.map((each) => line(each.name, each.state, each.policy)),
    node
      .get<WorkloadView[]>(listOfAll(model, "workloads"))
      .map((each) => line(nameOf(each), stateOf(each), each.restart)),
  ]
}

const keys: Listing = (node, model) => {
  const { status, body } = requestSync(node.machine.file("/run/ovl/ovl.sock"), "GET", `/v1/kv/${KEY_PREFIX}?recurse`)
  if (status !== 200 && status !== 404) throw new Error(`${node.name}: GET keys: ${status} ${body}`)
  const listed = status === 404 ? [] : (JSON.parse(body) as { Key: string; Value: string }[])
  return [
    Object.entries(model.keys).map((entry) => line(...entry)),
    listed.map(({ Key, Value }) => line(Key, atob(Value))),
  ]
}

const registrations: Listing = (node, model) => [
  model.registrations.map(({ host, name, status }) => line(host, name, status)),
  REGISTERED_NAMES.flatMap((name) => {
    const { status, body } = requestSync(node.machine.file("/run/ovl/ovl.sock"), "GET", `/v1/health/checks/${name}`)
    if (status !== 200) throw new Error(`${node.name}: GET checks: ${status} ${body}`)
    return (JSON.parse(body) as { Node: string; Status: string }[]).map(({ Node, Status }) => line(Node, name, Status))
  }),
]

export const listings: Check = (site, model) => {
  const wantedOf = ({ tenants }: Host): Record<string, Listing> => {
    if (!hasQuorum(model)) return { workloads }
    return { networks, nodes, endpoints, workloads, ...(tenants === null && { reservations, keys, registrations }) }
  }
  return model.hosts.filter(isRunning).flatMap((host) =>
    Object.entries(wantedOf(host)).flatMap(([name, listing]): Problem[] => {
      const found = differences(`list of ${name}`, host.name, ...listing(site.node(host.name), model, host))
      return found.map((problem) => ({ ...problem, isFinal: model.last.doneOn === host.name }))
    }),
  )
}
