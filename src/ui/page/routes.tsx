/** @jsxImportSource hono/jsx/dom */
/** The table of routes, which removes them. */
import type { RouteView } from "../../model/routing/route.ts"
import { removeById, request } from "./api.ts"
import type { View } from "./cluster.ts"
import { Action } from "./confirm.tsx"
import { Command, type Level, ScreenHeader, Status } from "./parts.tsx"
import { usePolled } from "./polled.ts"
import { type Column, Table } from "./table.tsx"
import { viaText } from "../../model/routing/settings.ts"

function stateOf({ state, reason = "", unverified }: RouteView): { level: Level; text: string; reason: string } {
  if (unverified) return { level: "warning", text: "unknown", reason: "the node of its router does not answer" }
  return { level: state === "up" ? "ok" : "bad", text: state, reason }
}

const COLUMNS: Column<RouteView>[] = [
  { title: "To", text: ({ to }) => to },
  {
    title: "State",
    text: (route) => `${stateOf(route).text} ${stateOf(route).reason}`,
    cell: (route) => (
      <div class="lines">
        <Status {...stateOf(route)} />
        <small>{stateOf(route).reason}</small>
      </div>
    ),
  },
  { title: "Network", text: ({ network }) => network, isChoice: true },
  { title: "Via", text: viaText },
  { title: "For", text: ({ from }) => from, isMinor: true },
  { title: "Forwards on", text: ({ node }) => node ?? "", isMinor: true },
  { title: "Id", text: ({ id }) => id, cell: ({ id }) => <code>{id}</code>, isMinor: true },
]

export function Routes({ view }: { view: View }) {
  const [routes, failure] = usePolled(() => request<RouteView[]>("GET", "/api/v1/routes"), [view.changes])
  const remove = (route: RouteView) => (
    <Action
      verb="Remove"
      name={`the route of ${route.network} to ${route.to}`}
      needs={route.nodes ? "full" : "write"}
      look="danger"
      plan={() => ({
        effect: `Packets to ${route.to} no longer go by ${viaText(route)}. They take another route if there is one, also the egress of their node.`,
        commands: [`ovl route rm ${route.id}`],
        run: () => removeById(`/api/v1/routes/${route.id}`, "The route"),
      })}
    />
  )
  return (
    <div class="screen">
      <ScreenHeader
        title="Routes"
        about="They lead workloads to destinations beyond their network. `ovl route add` creates one."
      />
      <Table
        noun="route"
        rows={routes}
        failure={failure}
        columns={COLUMNS}
        keyOf={({ id }: RouteView) => id}
        actions={remove}
      />
      <Command line="ovl route ls" />
    </div>
  )
}
