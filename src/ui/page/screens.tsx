/** @jsxImportSource hono/jsx/dom */
/** The screens, in the order of the navigation. The first is shown if the page's URL names no screen. */
import type { Child } from "hono/jsx"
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
  draw(view: View): Child
}

export const SCREENS: readonly Screen[] = [
  { id: "overview", title: "Overview", group: "Application", draw: (view) => <Overview view={view} /> },
  { id: "services", title: "Services", group: "Application", draw: (view) => <Services view={view} /> },
  { id: "endpoints", title: "Endpoints", group: "Application", draw: (view) => <Endpoints view={view} /> },
  {
    id: "map",
    otherIds: Object.keys(MAP_TABS),
    title: "Map",
    group: "Network",
    draw: (view) => <MapTabs view={view} />,
  },
  {
    id: "networks",
    otherIds: ["manage"],
    title: "Networks",
    group: "Network",
    draw: (view) => <Networks view={view} />,
  },
  { id: "flows", title: "Flows", group: "Network", draw: (view) => <Flows view={view} /> },
  { id: "rules", title: "Rules", group: "Network", draw: (view) => <Rules view={view} /> },
  { id: "routes", title: "Routes", group: "Network", draw: (view) => <Routes view={view} /> },
  { id: "names", title: "Names", group: "Network", draw: (view) => <Names view={view} /> },
  { id: "nodes", title: "Nodes", group: "Cluster", draw: (view) => <Nodes view={view} /> },
  { id: "health", title: "Health", group: "Cluster", draw: (view) => <Health view={view} /> },
  { id: "tenants", title: "Tenants", group: "Cluster", draw: (view) => <Tenants view={view} /> },
  { id: "tokens", title: "Tokens", group: "Cluster", needs: "readAll", draw: (view) => <Tokens view={view} /> },
  { id: "keys", title: "Keys", group: "Cluster", draw: () => <Keys /> },
  { id: "lesson", title: "Lesson", group: "Cluster", draw: (view) => <Lesson view={view} /> },
]
