import { CAPTURE_DURATION_MAX_MS, CAPTURE_SNAPLEN_MAX_BYTES, CAPTURE_SNAPLEN_MIN_BYTES } from "../../../base/limits.ts"
import { splitTargets } from "../../../packets/filter/start.ts"
import { CAPTURE_FILE_MAX_GIB } from "../../capture/output.ts"
import { defineCommand } from "../../command.ts"
import { NO_CONFIG_KEY } from "../../option.ts"
import { untilInterrupted } from "../../io/interrupt.ts"
import { usageError } from "../../usage-error.ts"

export const capture = defineCommand({
  path: ["capture"],
  task: "Inspect and troubleshoot",
  summary: "Show or save the frames of networks, workloads and nodes",
  details: `Prints a line for each frame, or writes pcapng for Wireshark and tshark with -w. A frame appears once at each point that it passes: at the workload's port (web@h1) and at the VXLAN device of its node (vxlan@h1). After the first name, the filter begins with the first word that is one of its own: host, net, port, src, dst, tcp, udp, icmp, icmp6, arp, ip, ip6, not; they combine with and, or and parentheses, which a shell needs in quotes. A host is an address or a workload. Ends with Ctrl-C. A file is limited to ${CAPTURE_FILE_MAX_GIB} GiB; for more, redirect -w -.`,
  isStream: true,
  examples: [
    { what: "What a workload sends and receives on port 80", line: "ovl capture web tcp port 80" },
    { what: "A network, live in Wireshark", line: "ovl capture red -w - | wireshark -k -i -" },
    {
      what: "The VXLAN packets of a network, ten seconds long",
      line: "ovl capture red --outer --for 10s -w red.pcapng",
    },
  ],
  arguments: {
    targets: {
      name: "NETWORK|WORKLOAD|NODE... [FILTER]",
      description: "What to capture, and which frames of it",
      takes: "many",
      suggests: "network",
    },
  },
  options: {
    write: {
      kind: "text",
      short: "w",
      value: "FILE",
      strictPath: true,
      config: NO_CONFIG_KEY,
      description: "Write pcapng to a file; - is standard output",
    },
    count: { kind: "integer", short: "c", value: "N", min: 1, max: 2 ** 31, description: "End after N frames" },
    for: {
      kind: "duration",
      value: "DURATION",
      min: 1,
      max: CAPTURE_DURATION_MAX_MS,
      description: "End after this time, counted from when all nodes capture",
    },
    outer: { kind: "flag", description: "Take the packets of the underlay, with their VXLAN headers" },
    snaplen: {
      kind: "integer",
      short: "s",
      value: "BYTES",
      min: CAPTURE_SNAPLEN_MIN_BYTES,
      max: CAPTURE_SNAPLEN_MAX_BYTES,
      description: "Keep only the first bytes of each frame (default: all)",
    },
  },
  async run(context) {
    const { count, outer, snaplen, write } = context.options
    const { targets, filter } = splitTargets(context.arguments.targets)
    if (write === "-" && (context.io.stdoutIsTerminal || context.settings.json))
      throw usageError(
        "stdout_taken",
        "capture -w -: standard output is used for the frames",
        "pipe it, or name a file",
      )
    if (write === "-") context.makePrivate("stdout")
    const request = { targets, filter, outer, snaplen, count, forMs: context.options.for }
    const { printFrames, saveFrames } = await import("../../capture/run-capture.ts")
    await untilInterrupted((signal) =>
      write === undefined ? printFrames(context, request, signal) : saveFrames(context, write, request, signal),
    )
  },
})
