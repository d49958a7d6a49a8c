import { OvlError } from "../../../base/errors.ts"
import { PING_PACKET_BYTES, PORT_MAX } from "../../../base/limits.ts"
import { failureText, remedyOf } from "../../../model/diagnostics/broken-hop.ts"
import type { TraceHop, TraceRequest } from "../../../model/diagnostics/trace.ts"
import { defineCommand } from "../../command.ts"
import { withExitedWorkload } from "../../exited-workload.ts"
import { NO_CONFIG_KEY } from "../../option.ts"
import { withProgress } from "../../render/progress.ts"
import { type Columns, table } from "../../render/text.ts"
import { usageError } from "../../usage-error.ts"

export const trace = defineCommand({
  path: ["trace"],
  task: "Inspect and troubleshoot",
  summary: "Follow packets from one workload to another, hop by hop",
  details:
    "Sends a small and a full-size packet from FROM's own namespace and watches them at each interface on the way, there and back, also through workloads that are routers. The last line is the arrival of the answer, or the first hop that is broken, with the reason and a command that mends it. Exits 0 if the answer came back or a UDP datagram arrived at a listening program, 1 if a hop is broken or cannot be observed, 3 for an unknown name, 4 if the two workloads share no network and FROM has no route to TO by a router.",
  examples: [
    { what: "Why web cannot reach db", line: "ovl trace web db" },
    { what: "A connection to a port", line: "ovl trace web db --port 5432" },
    { what: "A UDP datagram", line: "ovl trace web dns --port 53/udp" },
    { what: "Which member of a service gets a connection, or why none", line: "ovl trace web api" },
    { what: "The way out of the cluster", line: "ovl trace web 203.0.113.1" },
    { what: "Why closed egress refuses a site", line: "ovl trace web dns:api.example.com --port 443" },
    {
      what: "A port of a host, to the workload or the member of a service behind it",
      line: "ovl trace web 192.168.1.52 --port 8080",
    },
  ],
  arguments: {
    from: { name: "FROM", description: "Workload that sends, by name or alias", format: "endpoint" },
    to: {
      name: "TO",
      description: "A service or workload of the same network, a workload behind a router, an address, or dns:NAME",
      suggests: "endpoint",
    },
  },
  options: {
    port: {
      kind: "text",
      value: "PORT",
      format: "port",
      config: NO_CONFIG_KEY,
      description:
        "Instead of pings, ask for a TCP connection to N or N/tcp, or send a datagram to N/udp (default for a service: its first)",
    },
    size: {
      kind: "integer",
      value: "BYTES",
      config: NO_CONFIG_KEY,
      min: PING_PACKET_BYTES,
      max: 65_535,
      description: "Size of the large packet (default: the network's MTU)",
    },
    network: {
      kind: "text",
      value: "NET",
      config: NO_CONFIG_KEY,
      format: "network",
      description: "Network to use if the workloads share several (default: the first)",
    },
  },
  async run(context) {
    const { from, to } = context.arguments
    const { port, size, network } = context.options
    if (port !== undefined && size !== undefined)
      throw usageError("options_conflict", "trace: --port and --size exclude each other", "give one of them")
    const called = port === undefined ? {} : parsePort(port)
    const client = await context.client()
    const traced = client.trace({ from, to, ...called, size, network })
    const view = await withProgress(context, traced, "tracing").catch(async (error) => {
      throw await withExitedWorkload(error, context, [from, to])
    })
    context.writeResult(view, () =>
      table(COLUMNS, view.hops).replace(/^(broken|lossy).*/gm, (line) => context.style.bad(line)),
    )
    if (!context.settings.json)
      context.warnOf(
        view.warnings.map(({ node, detail, hint }) => ({ message: `on ${node}: ${detail}`, hint: hint ?? "" })),
      )
    const broken = view.hops.find(({ ok }) => !ok)
    return broken ? context.reportErrors([traceBroken(from, to, broken)]) : 0
  },
})

/** Parses `--port`. The result omits `protocol` for TCP, which is the default. */
function parsePort(text: string): Pick<TraceRequest, "port" | "protocol"> {
  // `icmp` is accepted, because `flows` and `rule ls` print it as the port of pings.
  if (text.toLowerCase() === "icmp") return {}
  const [, digits, protocol] = /^(\d+)(?:\/(tcp|udp))?$/.exec(text.toLowerCase()) ?? []
  const port = Number(digits)
  if (port >= 1 && port <= PORT_MAX) return protocol === "udp" ? { port, protocol } : { port }
  const message = `--port: ${JSON.stringify(text)} is not a port from 1 to ${PORT_MAX}`
  throw usageError("option_value_invalid", message, "write N[/tcp|udp], such as 5432 or 53/udp")
}

const COLUMNS: Columns<TraceHop> = {
  STATE: ({ ok, code }) => (code === "path_lossy" ? "lossy" : ok ? "ok" : "broken"),
  WAY: ({ direction }) => direction,
  NODE: ({ node }) => node,
  AT: ({ at }) => at,
  DETAIL: ({ detail }) => detail,
}

function traceBroken(from: string, to: string, hop: TraceHop): OvlError {
  const { node, at, detail, code } = hop
  const result = code === "trace_silent" ? `cannot follow the path from ${from} to ${to}` : failureText(from, to, code)
  const message = `trace: ${result}: ${at} on ${node}: ${detail} (${code})`
  const options = { hint: remedyOf(hop) }
  if (code === "no_shared_network") return new OvlError(code, message, options)
  return new OvlError("trace_broken", message, options)
}
