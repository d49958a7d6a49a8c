/** @jsxImportSource hono/jsx/dom */
/** The screen Map. Its tabs share the search, the chosen network and the last trace. */
import { linkWith, useAddress } from "./address.ts"
import type { View } from "./cluster.ts"
import { ClusterMap } from "./map.tsx"
import { Topology } from "./topology/topology.tsx"
import { useTrace } from "./trace-form.tsx"
import { Trace } from "./trace.tsx"

/** The title of each tab, by its id in the page's URL. */
export const MAP_TABS = { map: "Hosts", topology: "Topology", trace: "Packet" }

export function MapTabs({ view }: { view: View }) {
  const { screen } = useAddress()
  const tracer = useTrace(view.cluster)
  return (
    <div>
      <nav class="screen-tabs" aria-label="Views of the map">
        {Object.entries(MAP_TABS).map(([id, title]) => (
          <a key={id} href={linkWith({}, id)} aria-current={id === screen ? "true" : undefined}>
            {title}
          </a>
        ))}
      </nav>
      <div key={screen}>
        {screen === "map" && <ClusterMap view={view} />}
        {screen === "topology" && <Topology view={view} tracer={tracer} />}
        {screen === "trace" && <Trace tracer={tracer} />}
      </div>
    </div>
  )
}
