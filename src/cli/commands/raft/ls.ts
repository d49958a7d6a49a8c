import type { RaftServerView } from "../../../model/store/raft.ts"
import { defineCommand } from "../../command.ts"
import { type Columns, table } from "../../render/text.ts"

const COLUMNS: Columns<RaftServerView> = {
  NAME: (server) => server.name,
  ADDRESS: formatAddress,
  ROLE: (server) => server.role,
  STATE: (server) => (server.progress === "snapshot" ? "loading" : server.state),
  MATCH: (server) => server.match,
  LAG: (server) => server.lag,
  CONTACT: (server) => formatContact(server.lastContactMs),
}

const ETCD_COLUMNS: Columns<RaftServerView> = {
  NAME: (server) => server.name,
  ADDRESS: formatAddress,
  ROLE: ({ role }) => (role === "leader" ? role : "follower"),
  STATE: (server) => server.state,
}

export const raftLs = defineCommand({
  path: ["raft", "ls"],
  task: "Nodes",
  summary: "List the servers with their Raft role and replication progress",
  details:
    "MATCH is the last log entry known to be on the server's disk, LAG the number of missing entries, CONTACT the time since its last reply to the leader; all three are unknown without a leader. In an idle cluster, CONTACT reaches 800 ms. A learner has no vote yet and is promoted automatically. `waiting`: joined, not yet a learner. `leaving`: being removed. With a store in etcd, a server is the leader or a follower, and alive while it has a lease there.",
  examples: [
    { what: "All servers", line: "ovl raft ls" },
    { what: "The leader's name", line: "ovl raft ls --json | jq -r .leader" },
  ],
  async run(context) {
    const view = await (await context.client()).raft()
    context.writeResult(view, () => {
      if (context.settings.quiet) return view.servers.map((server) => `${server.name}\n`).join("")
      return table(view.store === undefined ? COLUMNS : ETCD_COLUMNS, view.servers)
    })
    if (view.store !== undefined)
      context.notice(`the store is ${view.store}: the leader holds a lease there, and the servers need no quorum`)
    if (view.leader === null) context.notice(`there is no leader; this is the view of ${view.source}`)
  },
})

function formatContact(ms: number | null): string {
  if (ms === null) return "-"
  return ms < 10_000 ? `${Math.round(ms)} ms` : `${Math.round(ms / 1_000)} s`
}

function formatAddress({ name, address, via }: RaftServerView): string {
  if (via === undefined) return address
  return `${address} (${via === name ? "calls back" : `via ${via}`})`
}
