/** @jsxImportSource hono/jsx/dom */
/** The map: search, the networks, and the picture. Many hosts fold into tiles. */
import { useMemo } from "hono/jsx/dom"
import type { NetworkView } from "../../model/network.ts"
import { linkWith, navigate, useAddress } from "./address.ts"
import { Search } from "./form.tsx"
import { EventList } from "./health.tsx"
import { CARDS_MAX, EVERYTHING, type HostModel, LINES_MAX, type MapChoice, mapModel } from "./map-model.ts"
import { classes, countOf, Hint, hueStyle } from "./parts.tsx"
import { hostState, Picture, selecting } from "./picture.tsx"
import type { View } from "./cluster.ts"

const LATEST_EVENTS = 10
const TILES_MAX = 240

export function ClusterMap({ view }: { view: View }) {
  const { params } = useAddress()
  const choice = { search: params.get("q") ?? "", network: params.get("network"), host: params.get("host") }
  const setChoice = ({ search, network, host }: MapChoice) =>
    navigate(linkWith({ q: search, network, host }), search === choice.search ? "push" : "replace")
  const { nodes, networks } = view.cluster
  const model = useMemo(() => mapModel(nodes, networks, choice), [nodes, networks, JSON.stringify(choice)])
  const endpoints = model.hosts.reduce((sum, host) => sum + host.endpoints, 0)
  const only = choice.host ?? choice.network
  return (
    <div class={classes(!view.selection && "with-side")}>
      <section class="map" aria-label="Map">
        <div class="toolbar">
          <Search
            label="Search names and addresses"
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
        <Legend view={view} networks={model.networks} onOnly={(network) => setChoice({ ...choice, network })} />
        {model.hosts.length === 0 && <p class="empty">No host matches.</p>}
        {model.hosts.length > CARDS_MAX ? (
          <Tiles view={view} hosts={model.hosts} onOpen={(host) => setChoice({ ...choice, host })} />
        ) : (
          <Picture view={view} hosts={model.hosts} />
        )}
        {networks.length === 0 && (
          <p class="empty">
            There is no network yet. <a href="#manage">Create one</a>, or take <a href="#lesson">the lesson</a>.
          </p>
        )}
      </section>
      {!view.selection && <LatestEvents view={view} />}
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
      {networks.slice(0, LINES_MAX).map(({ id, name, subnets, vni, secure, closed }) => (
        <span class="legend-entry" key={id} style={hueStyle(view.hues.get(name))}>
          <button type="button" class="network" {...selecting(view, { kind: "network", name })}>
            <i class="dot" />
            <b>{name}</b>
            <small>{`${subnets[0]?.subnet ?? "no subnet"} · VNI ${vni}${secure ? " · encrypted" : ""}${closed ? " · closed" : ""}`}</small>
          </button>
          {onOnly && networks.length > 1 && (
            <button type="button" class="only" aria-label={`Show only ${name}`} onClick={() => onOnly(name)}>
              only
            </button>
          )}
        </span>
      ))}
      {networks.length > LINES_MAX && <span class="count">and {networks.length - LINES_MAX} more: search by name</span>}
    </div>
  )
}

function Tiles({ view, hosts, onOpen }: { view: View; hosts: HostModel[]; onOpen(host: string): void }) {
  const failedFirst = hosts.toSorted((a, b) => Number(a.node.state === "alive") - Number(b.node.state === "alive"))
  return (
    <div class="tiles">
      {failedFirst.slice(0, TILES_MAX).map(({ node, lanes, endpoints }) => {
        const state = hostState(node, view.activity.hosts.get(node.name))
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
