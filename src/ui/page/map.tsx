/** @jsxImportSource hono/jsx/dom */
/** The map: search, the networks, and the picture. Many hosts fold into tiles. */
import { useMemo } from "hono/jsx/dom"
import type { NetworkView } from "../../model/networks/network.ts"
import { linkTo, linkWith, navigate, useAddress } from "./address.ts"
import { endpointText } from "./endpoint-rows.ts"
import { Search } from "./form.tsx"
import { EventList } from "./health.tsx"
import {
  CARDS_MAX,
  EVERYTHING,
  type HostModel,
  LINES_MAX,
  type MapChoice,
  type MapModel,
  mapModel,
} from "./map-model.ts"
import { NextStep } from "./next-step.tsx"
import { classes, countOf, Hint, hueStyle, NameChoice } from "./parts.tsx"
import { hostState, Picture, selecting } from "./picture.tsx"
import { isFailing, type Service } from "./service-model.ts"
import { ServiceLinks } from "./services.tsx"
import type { View } from "./cluster.ts"

const LATEST_EVENTS = 10
const TILES_MAX = 240

export function ClusterMap({ view }: { view: View }) {
  const { params } = useAddress()
  const choice = { search: params.get("q") ?? "", network: params.get("network"), host: params.get("host") }
  const setChoice = ({ search, network, host }: MapChoice) =>
    navigate(linkWith({ q: search, network, host }), search === choice.search ? "push" : "replace")
  const { nodes, networks } = view.cluster
  const { memberships } = view
  const model = useMemo(
    () => mapModel(nodes, networks, choice, (endpoint) => endpointText(endpoint, memberships)),
    [nodes, networks, memberships, JSON.stringify(choice)],
  )
  const services = view.services.filter((service) => isChosen(service, choice))
  const choose = (network: string) => setChoice({ ...choice, network })
  const endpoints = model.hosts.reduce((sum, host) => sum + host.endpoints, 0)
  const only = choice.host ?? choice.network
  return (
    <div class={classes(!view.selection && "with-side")}>
      <section class="map" aria-label="Map">
        <div class="toolbar">
          <Search
            label="Search names, addresses, ports, labels"
            count={Math.max(nodes.length, networks.length, networks.flatMap((each) => each.endpoints).length)}
            value={choice.search}
            onValue={(search) => setChoice({ ...choice, search })}
          />
          {only !== null && (
            <button type="button" onClick={() => setChoice({ ...EVERYTHING, search: choice.search })}>
              ← Show all
            </button>
          )}
          <span class="count">
            {[
              countOf(model.hosts.length, "host"),
              countOf(model.networks.length, "network"),
              countOf(endpoints, "endpoint"),
            ].join(", ")}
          </span>
        </div>
        {view.cluster.faults.length > 0 && <Faults faults={view.cluster.faults} />}
        <Legend view={view} networks={model.networks} onOnly={choose} />
        {model.networks.length > LINES_MAX && <Undrawn model={model} search={choice.search} choose={choose} />}
        {services.length > 0 && <ServiceLinks services={services} all={linkTo("services", { q: choice.search })} />}
        {model.hosts.length + model.networks.length + services.length === 0 && <p class="empty">Nothing matches.</p>}
        {model.hosts.length > CARDS_MAX ? (
          <Tiles view={view} hosts={model.hosts} onOpen={(host) => setChoice({ ...choice, host })} />
        ) : (
          <Picture view={view} hosts={model.hosts} />
        )}
        {networks.every((each) => each.endpoints.length === 0) && <NextStep noun="endpoint" />}
      </section>
      {!view.selection && <LatestEvents view={view} />}
    </div>
  )
}

function isChosen({ title, addresses, published, tags, own, members }: Service, { search, network, host }: MapChoice) {
  const text = [title, ...addresses, ...published, ...tags].join(" ").toLowerCase()
  const isOnHost = host === null || members.some(({ node }) => node === host)
  return text.includes(search.trim().toLowerCase()) && (network === null || own?.network === network) && isOnHost
}

function Undrawn({ model, search, choose }: { model: MapModel; search: string; choose(network: string): void }) {
  const others = model.networks.slice(LINES_MAX)
  return (
    <div class="note toolbar undrawn">
      <span>{`Not drawn: ${countOf(others.length, "network")} with ${countOf(model.undrawn, "endpoint")}.`}</span>
      <NameChoice label="Draw another network" names={others.map(({ name }) => name)} onValue={choose}>
        <option selected>Draw one of them</option>
      </NameChoice>
      <a href={linkTo("endpoints", { q: search })}>All endpoints as a table</a>
    </div>
  )
}

function LatestEvents({ view }: { view: View }) {
  return (
    <section class="side" aria-label="Latest events">
      <h2>Latest events</h2>
      <EventList events={view.activity.events.slice(0, LATEST_EVENTS)} />
    </section>
  )
}

export function Legend({
  view,
  networks,
  onOnly,
}: {
  view: View
  networks: NetworkView[]
  onOnly?(name: string): void
}) {
  return (
    <div class="legend">
      {networks.slice(0, LINES_MAX).map(({ id, name, subnets, vni, secure, closed, closedTo }) => (
        <span class="legend-entry" key={id} style={hueStyle(view.hues.get(name))}>
          <button type="button" class="network" {...selecting(view, { kind: "network", name })}>
            <i class="dot" />
            <b>{name}</b>
            <small>{`${subnets[0]?.subnet ?? "no subnet"} · VNI ${vni}${secure ? " · secure" : ""}${closed ? " · closed" : closedTo ? " · partly closed" : ""}`}</small>
          </button>
          {onOnly && networks.length > 1 && (
            <button type="button" class="only" aria-label={`Show only ${name}`} onClick={() => onOnly(name)}>
              only
            </button>
          )}
        </span>
      ))}
    </div>
  )
}

function Tiles({ view, hosts, onOpen }: { view: View; hosts: HostModel[]; onOpen(host: string): void }) {
  const failing = new Set(view.services.flatMap(({ members }) => members.filter(isFailing).map(({ node }) => node)))
  const stateOf = ({ node }: HostModel) =>
    hostState(node, view.activity.hosts.get(node.name)) ??
    (failing.has(node.name) ? { level: "bad", text: "a member fails" } : null)
  const isFaulty = (host: HostModel) => stateOf(host)?.level === "bad"
  const failedFirst = hosts.toSorted((a, b) => Number(isFaulty(b)) - Number(isFaulty(a)))
  return (
    <div class="tiles">
      {failedFirst.slice(0, TILES_MAX).map((host) => {
        const { node, lanes, endpoints } = host
        const state = stateOf(host)
        return (
          <button
            key={node.id}
            type="button"
            class={classes("tile", state?.level)}
            title={node.name}
            onClick={() => onOpen(node.name)}
          >
            <b>{node.name}</b>
            <small>{state?.text ?? countOf(endpoints, "endpoint")}</small>
            <span class="bars">
              {lanes.map(({ network }) => (
                <i key={network} class="bar" style={hueStyle(view.hues.get(network))} />
              ))}
            </span>
          </button>
        )
      })}
      {hosts.length > TILES_MAX && <span class="count">and {hosts.length - TILES_MAX} more: search</span>}
    </div>
  )
}

function Faults({ faults }: { faults: readonly string[] }) {
  return (
    <div class="note warning faults">
      <strong>Faults that are set in this lab</strong>
      {faults.map((fault) => (
        <div key={fault}>{fault}</div>
      ))}
      <Hint text="`ovl lab heal` ends those that commands have set" />
    </div>
  )
}
