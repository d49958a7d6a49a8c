/** @jsxImportSource hono/jsx/dom */
/** The table of the endpoints and workloads of all nodes. */
import { useMemo } from "hono/jsx/dom"
import type { View } from "./cluster.ts"
import { type EndpointRow, endpointRows } from "./endpoint-rows.ts"
import { Command, DetailsLink, ErrorNote, Notes, ScreenHeader, Status } from "./parts.tsx"
import { type Column, Table } from "./table.tsx"
import { AddClient } from "./wireguard-client.tsx"
import { RunWorkload } from "./workload.tsx"

const SEVERITY = ["bad", "warning", "idle", "ok"]

const COLUMNS: Column<EndpointRow>[] = [
  {
    title: "Name",
    text: ({ name }) => name,
    cell: ({ name, selection }) => <DetailsLink to={selection} text={name} />,
  },
  {
    title: "Status",
    text: ({ status }) => status.text,
    order: ({ status }) => SEVERITY.indexOf(status.level),
    cell: ({ status }) => <Status {...status} />,
    isChoice: true,
  },
  { title: "Address", text: ({ addresses }) => addresses },
  { title: "Network", text: ({ network }) => network, isChoice: true },
  { title: "Node", text: ({ node }) => node, isChoice: true },
  { title: "Services", text: ({ services }) => services, isMinor: true },
  { title: "Ports", text: ({ ports }) => ports, isMinor: true },
  {
    title: "Labels",
    text: ({ labels }) => labels,
    cell: ({ labels }) => <small class="clamped">{labels}</small>,
    isMinor: true,
  },
]

export function Endpoints({ view: { cluster, workloads, memberships } }: { view: View }) {
  const { networks } = cluster
  const rows = useMemo(
    () => endpointRows(networks, workloads.value?.workloads ?? [], memberships),
    [networks, workloads.value, memberships],
  )
  return (
    <div class="screen">
      <ScreenHeader title="Endpoints" about="Workloads, containers, guests and clients of all nodes.">
        <AddClient cluster={cluster} />
        <RunWorkload cluster={cluster} />
      </ScreenHeader>
      <ErrorNote failure={workloads.failure} about="The status of workloads is not known" />
      <Notes problems={workloads.value?.problems ?? []} />
      <Table
        noun="endpoint"
        rows={rows}
        columns={COLUMNS}
        keyOf={({ id }: EndpointRow) => id}
        more={({ more }: EndpointRow) => more}
      />
      <div>
        <Command line="ovl endpoint ls" />
        <Command line="ovl ps --all-nodes" />
      </div>
    </div>
  )
}
