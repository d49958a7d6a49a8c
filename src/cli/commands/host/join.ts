import { defineCommand } from "../../command.ts"
import { tokenSource } from "../../daemon/join-token.ts"
import { runDaemon } from "../../daemon/start.ts"
import { DAEMON_HEADINGS, DAEMON_OPTIONS, JOIN_OPTIONS, KV_PREFIX_OPTION, splitServers } from "../../daemon/options.ts"

export const join = defineCommand({
  path: ["join"],
  task: "Nodes",
  summary: "Join this host to a cluster, in the foreground",
  details:
    "With a data directory that belongs to a cluster, it resumes as a node of that cluster and needs neither SERVER nor a token; --server does not change its role, but `ovl node update NAME --role server` does. A new server first loads the store and then gets its vote without further commands; `ovl raft ls` shows the progress. With a token of `ovl token generate`, it waits until the cluster exists, and the hosts that SERVER names become its servers.",
  isStream: true,
  examples: [
    {
      what: "With a token that `ovl token create` printed on a server",
      line: 'ovl join 192.168.1.51 --token "$TOKEN"',
    },
    {
      what: "As a server, with a token that `ovl token create --role server` printed",
      line: 'ovl join 192.168.1.51 --server --token "$TOKEN"',
    },
    {
      what: "Without the token in the shell's history",
      line: "ssh host-1 ovl token create | ovl join 192.168.1.51 --token -",
    },
    {
      what: "The same command on all hosts of a new cluster, with a token of `ovl token generate`",
      line: "ovl join host-1,host-2,host-3 --founder host-1 --token-file token",
    },
  ],
  arguments: {
    servers: {
      name: "SERVER",
      description: "Address of a server, or several separated by commas; with :PORT if it is not 8300",
      optional: true,
    },
  },
  options: {
    ...JOIN_OPTIONS,
    ...DAEMON_OPTIONS,
  },
  headings: { ...DAEMON_HEADINGS, "A new cluster": ["founder"] },
  async run(context) {
    const { options } = context
    const token = tokenSource(context.origins, options.token, options["token-file"])
    const servers = splitServers(context.arguments.servers)
    const { server, founder } = options
    const kvPrefix = KV_PREFIX_OPTION.default
    return runDaemon(context, { mode: "join", options, kvPrefix, servers, token, server, founder })
  },
})
