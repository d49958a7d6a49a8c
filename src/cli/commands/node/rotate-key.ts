import { asOvlError, OvlError } from "../../../base/errors.ts"
import type { KeyRotationView } from "../../../model/tunnel/schemas.ts"
import { defineCommand } from "../../command.ts"
import { withProgress } from "../../render/progress.ts"
import { usageError } from "../../usage-error.ts"

export const nodeRotateKey = defineCommand({
  path: ["node", "rotate-key"],
  task: "Nodes",
  summary: "Give a node a new WireGuard key, without losing packets",
  details:
    "Prints the node's name and its new public key when the old key is out of use. Meanwhile traffic uses a second device on UDP port 4795.",
  examples: [
    { what: "This node", line: "ovl node rotate-key" },
    { what: "Another node", line: "ovl node rotate-key host-2" },
    { what: "Every node, one after another", line: "ovl node rotate-key --all" },
  ],
  arguments: {
    name: { name: "NAME", description: "A node's name or id (default: this node)", optional: true, format: "node" },
  },
  options: { all: { kind: "flag", description: "Every node that has a key" } },
  async run(context) {
    const { name } = context.arguments
    const { all } = context.options
    if (all && name !== undefined)
      throw usageError("options_conflict", "node rotate-key: both NAME and --all are given", "give one of them")
    const client = await context.client()
    const nodes = all ? (await client.list("nodes")).filter(({ tunnel }) => tunnel) : []
    const names = nodes
      .sort((a, b) => Number(a.state !== "alive") - Number(b.state !== "alive"))
      .map((node) => node.name)
    if (names.length === 0) names.push(name ?? (await client.status()).node.name)
    const done: KeyRotationView[] = []
    const failures: OvlError[] = []
    for (const each of names) {
      const view = await withProgress(context, client.rotateKey(each), `changing the key of ${each}`).catch(asOvlError)
      if (view instanceof OvlError) {
        // With --all, a node that is down or whose rotation fails does not stop the rotation of the others.
        if (!all || !["rotation_refused", "rotation_unfinished"].includes(view.code)) throw view
        failures.push(view)
        context.reportError(view)
        continue
      }
      done.push(view)
      if (context.settings.json) continue
      context.writeLine(`${view.node} ${view.publicKey}`)
      for (const failed of view.failedNodes)
        context.notice(`warning: node ${failed} is down: it cannot reach ${view.node} until its daemon runs again`)
    }
    context.writeResult(done, () => "")
    return failures[0]?.exitStatus ?? 0
  },
})
