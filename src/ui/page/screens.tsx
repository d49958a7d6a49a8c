/** @jsxImportSource hono/jsx/dom */
/** The screens, in the order of the navigation. The first one is shown for an address that names none. */
import type { Child } from "hono/jsx"
import type { View } from "./cluster.ts"
import { Flows } from "./flows.tsx"
import { Health } from "./health.tsx"
import { Keys } from "./keys.tsx"
import { Lesson } from "./lesson.tsx"
import { Networks, Workloads } from "./manage.tsx"
import { ClusterMap } from "./map.tsx"
import type { Need } from "./rights.ts"
import { Services } from "./services.tsx"
import { Tokens } from "./tokens.tsx"
import { Topology } from "./topology/topology.tsx"
import { Trace } from "./trace.tsx"

export interface Screen {
  /** In the address. Ids of a release keep working. */
  id: string
  title: string
  /** The heading above it in the navigation. */
  group: "Application" | "Network" | "Cluster"
  /** Default: `read`. */
  needs?: Need
  draw(view: View): Child
}

export const SCREENS: readonly Screen[] = [
  { id: "map", title: "Map", group: "Network", draw: (view) => <ClusterMap view={view} /> },
  { id: "topology", title: "Topology", group: "Network", draw: (view) => <Topology view={view} /> },
  { id: "trace", title: "Packet", group: "Network", draw: ({ cluster }) => <Trace networks={cluster.networks} /> },
  {
    id: "manage",
    title: "Manage",
    group: "Cluster",
    draw: ({ cluster, refresh }) => (
      <div class="screen">
        <Networks cluster={cluster} refresh={refresh} />
        <Workloads cluster={cluster} refresh={refresh} />
        <Services cluster={cluster} refresh={refresh} />
        {cluster.isAdministrator && <Tokens tenant={cluster.tenant} />}
      </div>
    ),
  },
  { id: "keys", title: "Keys", group: "Cluster", draw: () => <Keys /> },
  { id: "health", title: "Health", group: "Cluster", draw: (view) => <Health view={view} /> },
  { id: "lesson", title: "Lesson", group: "Cluster", draw: (view) => <Lesson view={view} /> },
  { id: "flows", title: "Flows", group: "Cluster", draw: ({ cluster }) => <Flows networks={cluster.networks} /> },
]
