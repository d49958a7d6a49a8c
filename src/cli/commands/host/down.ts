import { defineCommand } from "../../command.ts"
import { consentOption } from "../../consent.ts"
import { DATA_DIR_OPTION } from "../../daemon/options.ts"
import { DRY_RUN_OPTION } from "../../ended-objects.ts"

export const down = defineCommand({
  path: ["down"],
  task: "Nodes",
  summary: "Stop this node and remove all that ovl created in the kernel",
  details:
    "Stops the daemon, if it runs, and the workloads of `ovl run`, after listing them: each with its stop signal, and with SIGKILL after its stop timeout. Docker's containers keep running, but lose ovl's networks, and those with closed egress then reach nothing. The node stays in its cluster: its next start restarts workloads with a restart policy, withdraws the endpoints of the others, and reconnects attached namespaces that still exist. If --all would delete the last copy of a cluster that has other nodes, networks or keys, it asks first; a script needs --yes. It then leaves a backup in the data directory, and prints the command that restores it.",
  examples: [
    { what: "Keep the data, so that the node can start again", line: "ovl down" },
    { what: "Remove the data too", line: "ovl down --all" },
    { what: "Show what it would stop", line: "ovl down --dry-run" },
  ],
  options: {
    all: { kind: "flag", description: "Remove the data directory too (default: that of the daemon that ran here)" },
    yes: consentOption("OVL_DOWN_YES", "Do not ask before --all deletes the last copy of a cluster"),
    "data-dir": DATA_DIR_OPTION,
    "dry-run": DRY_RUN_OPTION,
  },
  run: async (context) => (await import("../../daemon/down-command.ts")).stopNode(context),
})
