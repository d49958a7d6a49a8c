import {
  PING_COUNT_DEFAULT,
  PING_COUNT_MAX,
  PING_DURATION_MAX_MS,
  PING_INTERVAL_DEFAULT_MS,
  PING_INTERVAL_MAX_MS,
  PING_INTERVAL_MIN_MS,
  PING_PACKET_BYTES,
  PING_PAIR_COUNT_MAX,
  PING_PAIR_INTERVAL_MAX_MS,
} from "../../../base/limits.ts"
import { OvlError } from "../../../base/errors.ts"
import type { PingReply, PingView } from "../../../model/diagnostics/ping.ts"
import type { TraceHop } from "../../../model/diagnostics/trace.ts"
import { defineCommand } from "../../command.ts"
import type { BaseContext } from "../../context.ts"
import { withExitedWorkload } from "../../exited-workload.ts"
import { NO_CONFIG_KEY } from "../../option.ts"
import { withProgress } from "../../render/progress.ts"
import { usageError } from "../../usage-error.ts"

/** Default packets per pair with --all-pairs. */
const PAIR_COUNT = 2
const ALL_PAIRS_CALL = "ovl ping --all-pairs NETWORK"

export const ping = defineCommand({
  path: ["ping"],
  task: "Inspect and troubleshoot",
  summary: "Ping from one workload to another, on any node",
  details: `Sends the packets from FROM's own namespace, on its node, to another workload of the same network or behind a router, or to any address. If FROM runs on another node, the start takes up to 3 s. All packets together may take ${PING_DURATION_MAX_MS / 1_000} s. With --all-pairs, every workload of a network pings every other one. If no packet from FROM is answered, a trace names the cause; -q leaves that out. Exits 0 if every packet was answered, 1 if one was lost, 3 for an unknown name, 4 if the two workloads share no network and FROM has no route to TO by a router.`,
  examples: [
    { what: "Between two workloads", line: "ovl ping namespace_01 namespace_03" },
    { what: "To an address outside", line: "ovl ping -c 1 namespace_01 203.0.113.1" },
    { what: "All workloads of a network, as a table", line: "ovl ping --all-pairs red" },
  ],
  arguments: {
    from: {
      name: "FROM",
      description: "Workload that sends; <workload>.<network> if it is on several networks",
      optional: true,
      format: "endpoint",
    },
    to: {
      name: "TO",
      description: "A workload of the same network or behind a router, an address, or dns:NAME",
      optional: true,
      suggests: "endpoint",
    },
  },
  options: {
    "all-pairs": {
      kind: "text",
      value: "NETWORK",
      config: NO_CONFIG_KEY,
      format: "network",
      description: "Ping between all workloads of a network, instead of FROM and TO",
    },
    count: {
      kind: "integer",
      short: "c",
      value: "N",
      min: 1,
      max: PING_COUNT_MAX,
      description: `Number of packets (default: ${PING_COUNT_DEFAULT}, with --all-pairs ${PAIR_COUNT} per pair)`,
    },
    interval: {
      kind: "duration",
      short: "i",
      value: "DURATION",
      default: PING_INTERVAL_DEFAULT_MS,
      min: PING_INTERVAL_MIN_MS,
      max: PING_INTERVAL_MAX_MS,
      description: "Time between two packets",
    },
    network: {
      kind: "text",
      value: "NET",
      config: NO_CONFIG_KEY,
      format: "network",
      description: "Network to use if the workloads share several (default: the first)",
    },
    ipv4: { kind: "flag", short: "4", description: "Use IPv4 (default, if both have it)" },
    ipv6: { kind: "flag", short: "6", description: "Use IPv6" },
  },
  async run(context) {
    const { "all-pairs": network } = context.options
    const { from, to } = context.arguments
    if (network !== undefined) {
      if (from !== undefined || context.options.network !== undefined)
        throw usageError("argument_unexpected", "ping: --all-pairs takes a network and no names", ALL_PAIRS_CALL)
      return pingNetwork(context, network)
    }
    if (from !== undefined && to !== undefined)
      return pingOne(context, from, to).catch(async (error) => {
        throw await withExitedWorkload(error, context, [from, to])
      })
    const missing = from === undefined ? "FROM and TO are" : "TO is"
    throw usageError("argument_missing", `ping: ${missing} missing`, `ovl ping FROM TO, or ${ALL_PAIRS_CALL}`)
  },
})

type PingContext = BaseContext & {
  options: { count?: number; interval: number; network?: string; ipv4: boolean; ipv6: boolean }
}

async function pingOne(context: PingContext, from: string, to: string): Promise<number> {
  const { count = PING_COUNT_DEFAULT, interval: intervalMs, network } = context.options
  const request = { from, to, network, family: familyOf(context), count, intervalMs }
  const ms = (count - 1) * intervalMs
  if (ms > PING_DURATION_MAX_MS)
    throw usageError(
      "ping_too_long",
      `ping: ${count} packets, one each ${intervalMs} ms, take ${Math.ceil(ms / 1_000)} s`,
      `at most ${PING_DURATION_MAX_MS / 1_000} s: ask for fewer with -c, or a shorter time between them with -i`,
    )
  const client = await context.client()
  const { isUnexplained, packetsLost, pingHeading, pingSum, replyText } = await import("../../render/ping.ts")
  const { json } = context.settings
  let view: PingView | null = null
  const shown = new Set<number>()
  const show = (reply: PingReply) => {
    if (!shown.has(reply.seq)) context.writeLine(replyText(reply, context.style))
    shown.add(reply.seq)
  }
  for await (const line of client.pingLines(request)) {
    if ("view" in line) view = line.view
    else if (json) continue
    else if ("pair" in line) context.writeLine(pingHeading(line.pair, context.style))
    else show(line.reply)
  }
  if (view === null) throw connectionClosedError()
  if (json) context.writeJson(view)
  else {
    // Print what has not been shown yet: lost packets, and replies that another node reported all at once.
    for (const reply of view.replies) show(reply)
    context.writeLine(pingSum(view, context.style))
  }
  const lost = packetsLost(view, isUnexplained(view) ? await brokenHopOf(context, view) : undefined)
  return context.reportErrors(lost ? [lost] : [])
}

/**
 * Traces the path of a ping that lost packets, and returns the hop that loses them. Returns undefined if the trace
 * fails or finds no such hop, because the ping's result is valid without it.
 */
async function brokenHopOf(context: PingContext, { from, to }: PingView): Promise<TraceHop | undefined> {
  if (context.settings.quiet) return undefined
  const client = await context.client()
  const traced = client.trace({ from: from.name, to: to.ip, size: PING_PACKET_BYTES })
  const view = await withProgress(context, traced, "tracing the lost packets").catch(() => null)
  const hop = view?.hops.find(({ ok }) => !ok)
  return hop?.code === "trace_silent" ? undefined : hop
}

async function pingNetwork(context: PingContext, network: string): Promise<number> {
  const { count = PAIR_COUNT, interval: intervalMs } = context.options
  const hint = "leave it out, or ping single pairs: ovl ping FROM TO"
  if (count > PING_PAIR_COUNT_MAX)
    throw usageError("ping_too_long", `ping: --all-pairs allows a --count of at most ${PING_PAIR_COUNT_MAX}`, hint)
  if (intervalMs > PING_PAIR_INTERVAL_MAX_MS)
    throw usageError("ping_too_long", "ping: --all-pairs allows an --interval of at most 1s", hint)
  const client = await context.client()
  const request = client.pingNetwork(network, { count, intervalMs, family: familyOf(context) })
  const view = await withProgress(context, request, `pinging all pairs of ${network}`)
  const { pairsLost, pingMatrix } = await import("../../render/ping.ts")
  context.writeResult(view, () => pingMatrix(view, context.style))
  const lost = pairsLost(view)
  return context.reportErrors(lost ? [lost] : [])
}

function connectionClosedError(): OvlError {
  return new OvlError("connection_lost", "ping: the daemon closed the connection before the last answer", {
    hint: "`ovl status` shows whether it is running",
  })
}

function familyOf({ options: { ipv4, ipv6 } }: PingContext): 4 | 6 | undefined {
  if (ipv4 && ipv6) throw usageError("options_conflict", "ping: -4 and -6 exclude each other", "give one of them")
  return ipv6 ? 6 : ipv4 ? 4 : undefined
}
