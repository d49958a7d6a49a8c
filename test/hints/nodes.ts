/** Hints about client nodes: failed, removed, left out and copied ones. */
import { cpSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { generateIdentity, identityToRecipient } from "age-encryption"
import { releasedProgram } from "../compat/released.ts"
import type { TestNode } from "../support/cluster.ts"
import type { Row, Scene } from "./hint.ts"
import { type Hosts, isHealthy, isInCluster, lacksHint, printedBy, run, startHint, statusHint } from "./hosts.ts"

async function withFailedClient(hosts: Hosts) {
  const [s1, c1] = await hosts.start(["s1", "c1"])
  await hosts.fail(c1, s1)
  return { s1, c1 }
}

/** The remedy of a node that its cluster refuses for good. */
function joinAgain(node: TestNode, server: TestNode): Pick<Scene, "follow" | "isCured"> {
  return {
    async follow(command) {
      run(node, command("ovl down --all"))
      await node.join(server)
    },
    isCured: () => isHealthy(node),
  }
}

/** Restores a backup that has the node c1 and a token. */
async function restored(hosts: Hosts) {
  const [s1, c1] = await hosts.start(["s1", "c1"])
  const file = join(hosts.cluster.scratch, "backup")
  const key = join(hosts.cluster.scratch, "key")
  const identity = await generateIdentity()
  writeFileSync(key, identity)
  s1.ovl(["backup", "save", file, "--recipient", await identityToRecipient(identity)])
  for (const node of [c1, s1]) node.ovl("down --all")
  await s1.serve({ extra: ["--restore", file, "--passphrase-file", key] })
  return s1
}

export const NODE_ROWS: Row<Hosts>[] = [
  {
    text: "start its daemon, or remove it",
    source: "status/status.ts",
    codes: ["node_failed", "nodes_failed", "service_host_silent"],
    async situation(hosts) {
      const { s1 } = await withFailedClient(hosts)
      const printed = await statusHint(s1, this.text)
      return { printed, follow: (command) => run(s1, command("ovl node rm")), isCured: () => lacksHint(s1, this.text) }
    },
  },
  {
    text: "frees the endpoint",
    async situation(hosts) {
      const { s1 } = await withFailedClient(hosts)
      return {
        printed: printedBy(s1, "ovl detach on-c1", this.text),
        follow: (command) => run(s1, command("ovl endpoint rm")),
        isCured: () => !s1.ovl("endpoint ls").includes("on-c1"),
      }
    },
  },
  {
    text: "remove its workload",
    async situation(hosts) {
      const [s1, c1] = await hosts.start(["s1", "c1"])
      return {
        printed: printedBy(s1, "ovl endpoint rm on-c1", this.text),
        follow: (command) => run(c1, command("ovl rm")),
        isCured: () => !s1.ovl("endpoint ls").includes("on-c1"),
      }
    },
  },
  {
    text: "removes the WireGuard client",
    sites: 0,
    async situation(hosts) {
      const [s1, c1] = await hosts.start(["s1", "c1"])
      c1.ovl("attach --network red --wireguard phone")
      return {
        printed: printedBy(s1, "ovl endpoint rm phone", this.text),
        follow: (command) => run(s1, command("ovl")),
        isCured: () => !s1.ovl("endpoint ls").includes("phone"),
      }
    },
  },
  {
    text: "or keep it without the network",
    async situation(hosts) {
      const { s1, c1 } = await withFailedClient(hosts)
      s1.ovl("endpoint rm on-c1")
      await c1.resume()
      const printed = await statusHint(c1, this.text)
      return { printed, follow: (command) => run(c1, command("ovl rm")), isCured: () => lacksHint(c1, this.text) }
    },
  },
  {
    text: "this node's data; then `ovl join` with a new token",
    source: "joinCommand()}` with a new token",
    codes: ["not_member"],
    async situation(hosts) {
      const [s1, c1] = await hosts.start(["s1", "c1"])
      s1.ovl("node rm c1")
      return { printed: await statusHint(c1, this.text), ...joinAgain(c1, s1) }
    },
  },
  {
    text: "if the node was removed or its cluster is gone",
    async situation(hosts) {
      const { s1, c1 } = await withFailedClient(hosts)
      s1.ovl("node rm c1")
      return { printed: printedBy(c1, "ovl leave", this.text), ...joinAgain(c1, s1) }
    },
  },
  {
    text: "to join again: ",
    async situation(hosts) {
      const [s1, c1] = await hosts.start(["s1", "c1"])
      c1.ovl("leave")
      // The hint is printed on the only server, where `ovl down --all` would delete the cluster.
      const printed = printedBy(s1, "ovl node drain c1", this.text)
      const named = /--all` on (\w+)/.exec(printed.hint)?.[1] ?? s1.name
      return { printed, ...joinAgain(hosts.cluster.node(named), s1) }
    },
  },
  {
    text: "join each again with",
    async situation(hosts) {
      const { s1 } = await withFailedClient(hosts)
      return {
        printed: printedBy(s1, "ovl authority rotate --without c1", this.text),
        follow: (command) => run(s1, `${command("ovl node rm")} c1`),
        isCured: () => !isInCluster("c1", s1),
      }
    },
  },
  {
    text: "then `ovl join` again",
    async situation(hosts) {
      const { s1, c1 } = await withFailedClient(hosts)
      s1.ovl("authority rotate --without c1")
      s1.ovl("node rm c1")
      // Only a node of the last release prints this refusal. A later one joins again as a new node.
      const released = releasedProgram("0.6.0")
      if ("missing" in released) throw new Error(released.missing)
      c1.program = [released.path]
      const words = ["join", s1.address, "--token", s1.ovl("token create")]
      return { printed: await startHint(c1, words, this.text), ...joinAgain(c1, s1) }
    },
  },
  {
    text: "to join that cluster, first run",
    codes: ["other_cluster"],
    async situation(hosts) {
      const [, c1] = await hosts.start(["s1", "c1"])
      const other = await hosts.cluster.addNode("other")
      await other.serve()
      const words = ["join", other.address, "--token", other.ovl("token create")]
      return { printed: await startHint(c1, words, this.text), ...joinAgain(c1, other) }
    },
  },
  {
    text: "on the copy, ",
    codes: ["node_running_elsewhere"],
    async situation(hosts) {
      const [s1, c1] = await hosts.start(["s1", "c1"])
      const copy = await hosts.cluster.addNode("copy")
      cpSync(c1.dataDir, copy.dataDir, { recursive: true })
      const { follow } = joinAgain(copy, s1)
      const isCured = () => isHealthy(copy) && isHealthy(c1) && s1.endpoint("on-c1").node === "c1"
      return { printed: await startHint(copy, ["join"], this.text), follow, isCured }
    },
  },
  {
    text: "revoke those that were revoked after the backup",
    codes: ["access_restored"],
    async situation(hosts) {
      const s1 = await restored(hosts)
      return {
        printed: await statusHint(s1, this.text),
        follow: (command) => run(s1, command("ovl token rm").replace("ID", s1.ovl("token ls -q"))),
        isCured: () => lacksHint(s1, this.text),
      }
    },
  },
  {
    text: "that was run after the backup",
    async situation(hosts) {
      const s1 = await restored(hosts)
      return {
        printed: await statusHint(s1, this.text),
        follow: (command) => run(s1, `${command("ovl node rm")} c1`),
        isCured: () => lacksHint(s1, this.text),
      }
    },
  },
]
