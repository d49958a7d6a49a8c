import { COMMIT, VERSION } from "../../../base/version.ts"
import type { NodeView } from "../../../model/nodes/node.ts"
import { OvlError } from "../../../base/errors.ts"
import { defineCommand } from "../../command.ts"
import { NO_CONFIG_KEY } from "../../option.ts"
import { type Columns, table } from "../../render/text.ts"

const COLUMNS: Columns<NodeView> = {
  NODE: ({ name }) => name,
  VERSION: ({ version }) => version,
  ROLE: ({ role }) => role,
  STATE: ({ state }) => state,
}

export const version = defineCommand({
  path: ["version"],
  task: "Inspect and troubleshoot",
  summary: "Show the version of ovl",
  details:
    "With --cluster, also the version that each node of the cluster runs, as during an upgrade. With --licenses, also the licences of ovl and of all software in its executable.",
  examples: [
    { what: "The version", line: "ovl version" },
    { what: "Version, commit and platform, for a script", line: "ovl version --json" },
    { what: "The version of each node", line: "ovl version --cluster" },
  ],
  options: {
    cluster: { kind: "flag", config: NO_CONFIG_KEY, description: "Also show the version of each node of the cluster" },
    licenses: {
      kind: "flag",
      config: NO_CONFIG_KEY,
      variable: "OVL_VERSION_LICENSES",
      description: "Also show the licences of ovl and of the software that it contains",
    },
  },
  async run(context) {
    const commit = COMMIT === "" ? "" : ` (${COMMIT})`
    const document: Record<string, unknown> = {
      version: VERSION,
      commit: COMMIT,
      platform: `${process.platform}/${process.arch}`,
    }
    const texts = [`ovl ${VERSION}${commit}\n`]
    if (context.options.cluster) {
      const nodes = (await (await context.client()).list("nodes")).filter(({ state }) => state !== "left")
      document.nodes = nodes.map(({ name, version, role, state }) => ({ name, version, role, state }))
      texts.push(table(COLUMNS, nodes))
    }
    if (context.options.licenses) {
      const { builtInNotices, noticesText } = await import("../../notices.ts")
      const notices = builtInNotices()
      if (notices === null)
        throw new OvlError("not_available", "version --licenses: not available in this version", {
          hint: "only the executable of `make build` has the licences",
        })
      document.licenses = notices
      texts.push(noticesText(notices))
    }
    context.writeResult(document, () => texts.join("\n"))
  },
})
