/** @jsxImportSource hono/jsx/dom */
/** Facts about the selected host, network, tunnel or endpoint, with its kernel rows and the commands that show the same. */
import { useEffect } from "hono/jsx/dom"
import { shellWord } from "../../base/shell-word.ts"
import type { EndpointView } from "../../model/endpoint.ts"
import type { NetworkView } from "../../model/network.ts"
import type { NodeView } from "../../model/node.ts"
import { formatPortMapping } from "../../model/port-mapping-text.ts"
import { pathText } from "../../model/tunnel/usage.ts"
import { type Rate, rateKey, rateText } from "./activity.ts"
import { ProblemNote } from "./health.tsx"
import { KernelRows } from "./kernel-rows.tsx"
import { tunnelsOf } from "./map-model.ts"
import { pathLabel, pathsOf, type ShownPath } from "./pair-paths.ts"
import { Command, countOf, type Fact, Facts, hueStyle } from "./parts.tsx"
import { ServiceList } from "./services.tsx"
import type { View } from "./cluster.ts"
import type { Selection } from "./selection.ts"
import { LinkFaults } from "./topology/lab.tsx"

const TUNNELS_MAX = 12

export function Details({ view, selection }: { view: View; selection: Selection }) {
  // The keyboard goes on in the details, and afterwards where it was.
  useEffect(() => {
    const opener = document.activeElement as HTMLElement | null
    document.getElementById("details")?.focus({ preventScroll: true })
    return () => {
      if (!document.activeElement?.closest("main, .top, .screens")) opener?.focus({ preventScroll: true })
    }
  }, [JSON.stringify(selection)])
  return (
    <aside id="details" class="side details" aria-label="Details" tabindex={-1}>
      <header>
        <small>{selection.kind}</small>
        <h2>{selection.kind === "tunnel" ? `${selection.network} on ${selection.name}` : selection.name}</h2>
        <button type="button" onClick={() => view.select(null)} aria-label="Close details (Escape)">
          ✕
        </button>
      </header>
      <div key={JSON.stringify(selection)}>{bodyOf(view, selection) ?? <p class="empty">It was removed.</p>}</div>
    </aside>
  )
}

function bodyOf(view: View, selection: Selection) {
  const { nodes, networks } = view.cluster
  const node = nodes.find(({ name }) => name === selection.name)
  if (selection.kind === "host") return node && <HostDetails view={view} node={node} />
  const network = networks.find(({ name }) => name === ("network" in selection ? selection.network : selection.name))
  if (!network) return null
  if (selection.kind === "network") return <NetworkDetails view={view} network={network} />
  if (selection.kind === "tunnel") return node && <TunnelDetails view={view} network={network} node={node} />
  const endpoint = network.endpoints.find(({ name }) => name === selection.name)
  return endpoint && <EndpointDetails view={view} network={network} endpoint={endpoint} />
}

function link(view: View, kind: "host" | "network", name: string) {
  return (
    <button type="button" class="link" onClick={() => view.select({ kind, name })}>
      {name}
    </button>
  )
}

function state(text: string) {
  return <span class={text === "alive" || text === "up" ? "pill ok" : "pill bad"}>{text}</span>
}

function trafficFacts(rate: Rate | undefined): Fact[] {
  if (!rate) return []
  const text = (way: "receive" | "transmit") => {
    const { packets, drops } = rate.totals[way]
    return `${rateText(rate[way])} · ${countOf(packets, "packet")}${drops > 0 ? `, ${drops} dropped` : ""}`
  }
  return [
    ["Sends", text("transmit")],
    ["Receives", text("receive")],
  ]
}

function HostDetails({ view, node }: { view: View; node: NodeView }) {
  const activity = view.activity.hosts.get(node.name)
  return (
    <div>
      <Facts
        rows={[
          ["State", state(node.state)],
          ["No report", activity?.failure],
          ["Address", node.nat ? `${node.address}, behind NAT` : node.address],
          ["WireGuard", node.tunnel && [node.tunnel.address, pathText(node.tunnel)].filter(Boolean).join(", ")],
          ["Role", node.leader ? `${node.role}, leader` : node.role],
          ["Version", node.version],
        ]}
      />
      {activity?.problems.map((problem) => (
        <ProblemNote key={problem.message} problem={problem} host={node.name} />
      ))}
      <Tunnels view={view} host={node.name} networks={view.cluster.networks} />
      <h3>On the command line</h3>
      <Command line={`ovl node inspect ${shellWord(node.name)}`} />
      <Command line="ip netns list" host={node.name} />
    </div>
  )
}

function Tunnels({ view, host, networks }: { view: View; host: string; networks: NetworkView[] }) {
  const tunnels = tunnelsOf(host, view.cluster.nodes, networks)
  const all = networks.flatMap((network) => pathsOf(host, network, view.cluster.nodes, view.activity.hosts))
  const paths = Map.groupBy(all, ({ node }) => node)
  return (
    <div>
      <h3>VXLAN tunnels to</h3>
      {tunnels.length === 0 && <p class="empty">No other host.</p>}
      <ul class="tunnels">
        {tunnels.slice(0, TUNNELS_MAX).map(({ node, networks }) => (
          <li key={node.id}>
            {link(view, "host", node.name)}
            {node.state === "alive" ? <small>{node.address}</small> : <em>{node.state}</em>}
            <span>
              {networks.map((name) => (
                <small key={name}>
                  <i class="dot" style={hueStyle(view.hues.get(name))} /> {name}
                </small>
              ))}
            </span>
            <PathNotes paths={paths.get(node.name) ?? []} />
          </li>
        ))}
      </ul>
      {tunnels.length > TUNNELS_MAX && <p class="empty">and {tunnels.length - TUNNELS_MAX} more</p>}
    </div>
  )
}

/** The networks of a pair mostly take one path. */
function PathNotes({ paths }: { paths: ShownPath[] }) {
  const distinct = [...Map.groupBy(paths, pathLabel).values()].map((same) => same.find(({ why }) => why) ?? same[0]!)
  return (
    <div class="why">
      {distinct.map((path) => (
        <div key={pathLabel(path)}>
          <span class={`pill path-${path.kind}`}>{pathLabel(path)}</span> <small>{path.why}</small>
        </div>
      ))}
    </div>
  )
}

function NetworkDetails({ view, network }: { view: View; network: NetworkView }) {
  const host = network.local ? view.cluster.status.node.name : network.endpoints[0]?.node
  return (
    <div>
      <Facts
        rows={[
          ["VNI", String(network.vni)],
          ["Subnet", network.subnets.map(({ subnet }) => subnet).join(", ") || "none"],
          ["Gateway", network.subnets.flatMap(({ gateway }) => gateway ?? []).join(", ") || "none"],
          ["MTU", String(network.mtu)],
          ["Endpoints", String(network.endpoints.length)],
          ["Internal", network.internal ? "yes" : "no"],
          ["Closed", network.closed ? "yes: only what a rule allows passes" : "no"],
          ["Encrypted", network.secure ? "by WireGuard" : "no"],
          [
            "Labels",
            Object.entries(network.labels)
              .map(([key, value]) => `${key}=${value}`)
              .join(", "),
          ],
        ]}
      />
      {view.cluster.lab && <LinkFaults lab={view.cluster.lab} network={network} />}
      <ServiceList services={view.cluster.services.filter((service) => service.network === network.name)} />
      <h3>On the command line</h3>
      <Command line={`ovl network inspect ${shellWord(network.name)}`} />
      <Command line={`ovl capture ${shellWord(network.name)}`} />
      {host && <KernelRows network={network} host={host} shows={({ endpoint }) => endpoint === null} />}
    </div>
  )
}

function TunnelDetails({ view, network, node }: { view: View; network: NetworkView; node: NodeView }) {
  const paths = pathsOf(node.name, network, view.cluster.nodes, view.activity.hosts)
  const inTunnel = paths.filter(({ kind }) => ["wireguard", "relay", "tls"].includes(kind)).length
  const extent = inTunnel < paths.length && !network.secure ? ` to ${inTunnel} of ${paths.length} hosts` : ""
  const carrier = network.secure || inTunnel > 0 ? `, inside WireGuard${extent}` : ""
  return (
    <div>
      <Facts
        rows={[
          ["Network", link(view, "network", network.name)],
          ["Host", link(view, "host", node.name)],
          ["Carried by", `VXLAN with VNI ${network.vni}${carrier}`],
          ...trafficFacts(view.activity.hosts.get(node.name)?.rates.get(rateKey(network.name, null))),
        ]}
      />
      <Tunnels view={view} host={node.name} networks={[network]} />
      <h3>On the command line</h3>
      <Command line={`ovl capture ${shellWord(network.name)} --outer`} />
      <KernelRows network={network} host={node.name} shows={({ device }) => device === "vxlan1"} />
    </div>
  )
}

function EndpointDetails({ view, network, endpoint }: { view: View; network: NetworkView; endpoint: EndpointView }) {
  const { name, node, egress } = endpoint
  const other = network.endpoints.find((each) => each.node !== node)?.node
  const memberships = view.cluster.services
    .filter((service) => service.network === network.name)
    .flatMap((service) =>
      service.members.filter((each) => each.name === name).map(({ health }) => `${service.name} (${health})`),
    )
  return (
    <div>
      <Facts
        rows={[
          ["State", state(endpoint.state)],
          [
            "Address",
            `${[...new Set([endpoint.ip, endpoint.ip6 ?? endpoint.ip])].join(", ") || "none"} on ${endpoint.ifname}`,
          ],
          ["Attached by", endpoint.owner && `${endpoint.owner.program} ${endpoint.owner.id.slice(0, 15)}`],
          ["MAC", endpoint.mac],
          ["Network", link(view, "network", network.name)],
          ["Host", link(view, "host", node)],
          ["Egress", egress && `${egress.ip} on ${egress.ifname}`],
          ["Member of", memberships.join(", ")],
          ["Ports", endpoint.ports.map(formatPortMapping).join(", ")],
          ...trafficFacts(view.activity.hosts.get(node)?.rates.get(rateKey(network.name, name))),
        ]}
      />
      <button type="button" class="primary" onClick={() => view.follow(name)}>
        Follow a packet from here
      </button>
      <h3>On the command line</h3>
      <Command line={`ovl endpoint inspect ${shellWord(name)}`} />
      {(other ? [node, other] : [node]).map((host) => (
        <KernelRows key={host} network={network} host={host} shows={(row) => row.endpoint === name} />
      ))}
    </div>
  )
}
