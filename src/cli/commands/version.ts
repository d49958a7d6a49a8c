import { COMMIT, VERSION } from "../../base/version.ts"
import type { NodeView } from "../../model/node.ts"
import { defineCommand } from "../command.ts"
import { NO_CONFIG_KEY } from "../option.ts"
import { type Column, table } from "../render/text.ts"

const COLUMNS: readonly Column<NodeView>[] = [
  { title: "NODE", text: ({ name }) => name },
  { title: "VERSION", text: ({ version }) => version },
  { title: "ROLE", text: ({ role }) => role },
  { title: "STATE", text: ({ state }) => state },
]

export const version = defineCommand({
  path: ["version"],
  task: "Inspect and troubleshoot",
  summary: "Show the version of ovl",
  details: "With --cluster, also the version that each node of the cluster runs, as during an upgrade.",
  examples: [
    { what: "The version", line: "ovl version" },
    { what: "Version, commit and platform, for a script", line: "ovl version --json" },
    { what: "The version of each node", line: "ovl version --cluster" },
  ],
  options: {
    cluster: { kind: "flag", config: NO_CONFIG_KEY, description: "Also show the version of each node of the cluster" },
  },
  arguments: {},
  async run(context) {
    const commit = COMMIT === "" ? "" : ` (${COMMIT})`
    const own = { version: VERSION, commit: COMMIT, platform: `${process.platform}/${process.arch}` }
    const line = `ovl ${VERSION}${commit}\n`
    if (!context.options.cluster) {
      context.writeResult(own, () => line)
      return 0
    }
    const nodes = (await (await context.client()).nodes()).filter(({ state }) => state !== "left")
    const views = nodes.map(({ name, version, role, state }) => ({ name, version, role, state }))
    context.writeResult({ ...own, nodes: views }, () => `${line}\n${table(COLUMNS, nodes)}`)
    return 0
  },
})
