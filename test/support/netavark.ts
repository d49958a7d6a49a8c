/** Calls the daemon as the plugin that Podman's netavark starts. */
import { PODMAN_PATH } from "../../src/plugins/podman/program.ts"
import type { TestNode } from "./cluster.ts"

/** Returns the answer, and throws that of a refusal. */
export async function callPodmanPlugin(node: TestNode, call: string, netns: string, input: object): Promise<string> {
  const response = await fetch(`http://localhost${PODMAN_PATH}`, {
    method: "POST",
    unix: node.machine.file("/run/ovl/ovl.sock"),
    headers: { "content-type": "application/json" },
    body: JSON.stringify({ call, netns, input }),
  })
  const text = await response.text()
  if (!response.ok) throw new Error(text)
  return text
}
