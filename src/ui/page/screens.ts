/** The screens, in the order of the navigation. The first is shown if the page's URL names no screen. */
import type { FC } from "hono/jsx"
import type { View } from "./cluster.ts"
import { Endpoints } from "./endpoints.tsx"
import { Flows } from "./flows.tsx"
import { Health } from "./health.tsx"
import { Keys } from "./keys.tsx"
import { Lesson } from "./lesson.tsx"
import { MAP_TABS, MapTabs } from "./map-tabs.tsx"
import { Names } from "./names.tsx"
import { Networks } from "./networks.tsx"
import { Nodes } from "./nodes.tsx"
import { Overview } from "./overview.tsx"
import type { Need } from "./rights.ts"
import { Routes } from "./routes.tsx"
import { Rules } from "./rules.tsx"
import { Services } from "./services.tsx"
import { Tenants } from "./tenants.tsx"
import { Tokens } from "./tokens.tsx"

export interface Screen {
  /** The screen's id in the page's URL. Ids that a release has used must keep working. */
  id: string
  /** The ids of the screen's tabs, and of the released screens that it replaces. */
  otherIds?: string[]
  title: string
  /** The heading under which the navigation lists the screen. */
  group: "Application" | "Network" | "Cluster"
  /** The right that a user needs to see the screen. The default is `read`. */
  needs?: Need
  Body: FC<{ view: View }>
}

export const SCREENS: readonly Screen[] = [
  { id: "overview", title: "Overview", group: "Application", Body: Overview },
  { id: "services", title: "Services", group: "Application", Body: Services },
  { id: "endpoints", title: "Endpoints", group: "Application", Body: Endpoints },
  { id: "map", otherIds: Object.keys(MAP_TABS), title: "Map", group: "Network", Body: MapTabs },
  { id: "networks", otherIds: ["manage"], title: "Networks", group: "Network", Body: Networks },
  { id: "flows", title: "Flows", group: "Network", Body: Flows },
  { id: "rules", title: "Rules", group: "Network", Body: Rules },
  { id: "routes", title: "Routes", group: "Network", Body: Routes },
  { id: "names", title: "Names", group: "Network", Body: Names },
  { id: "nodes", title: "Nodes", group: "Cluster", Body: Nodes },
  { id: "health", title: "Health", group: "Cluster", Body: Health },
  { id: "tenants", title: "Tenants", group: "Cluster", Body: Tenants },
  { id: "tokens", title: "Tokens", group: "Cluster", needs: "readAll", Body: Tokens },
  { id: "keys", title: "Keys", group: "Cluster", Body: Keys },
  { id: "lesson", title: "Lesson", group: "Cluster", Body: Lesson },
]
