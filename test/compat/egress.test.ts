/** Version 0.4.0 filters no egress, so none of its nodes may run a workload of a network with closed egress. */
import { expect } from "bun:test"
import { ovlCommand, type TestNode, withCluster } from "../support/cluster.ts"
import { isRoot, NOT_ROOT, testUnless } from "../support/needs.ts"
import { releasedProgram } from "./released.ts"

const released = isRoot ? releasedProgram("0.4.0") : { missing: NOT_ROOT }
const before = "path" in released ? [released.path] : []
const test = testUnless("missing" in released ? released.missing : null)

async function restartAs(node: TestNode, program: readonly string[]): Promise<void> {
  await node.stop()
  node.program = program
  await node.resume()
}

test(
  "beside a node of 0.4.0, each setting for egress is refused with that node's name",
  () =>
    withCluster({ nodes: ["old", "new"], start: false }, async (cluster) => {
      const server = cluster.node("old")
      const client = cluster.node("new")
      server.program = before
      await server.serve()
      await client.join(server)
      client.ovl("network create red")
      client.ovl("network update red --closed")
      const input = "{name: f, networks: {blue: {closed-egress: true}}}"
      for (const line of [
        "network create green --closed-egress",
        "network update red --closed-egress",
        "network update red --egress-flows",
        "network update red --label-rules",
        "rule add red --from any --to dns:example.test",
        "apply -",
      ])
        expect(client.try(line, { input }).stderr).toContain("older: old (0.4.0)")
    }),
  120_000,
)

test(
  "0.4.0 neither joins nor starts on a node until egress is open again",
  () =>
    withCluster({ nodes: ["server", "old"], start: false }, async (cluster) => {
      const server = cluster.node("server")
      const old = cluster.node("old")
      await server.serve()
      server.ovl("network create red --closed-egress")
      old.program = before
      await expect(old.join(server)).rejects.toThrow("network red with --closed-egress")
      await expect(restartAs(server, before)).rejects.toThrow("node.json")
      await restartAs(server, ovlCommand())
      server.ovl("network update red --open-egress")
      await restartAs(server, before)
      expect(server.network("red").name).toBe("red")
    }),
  120_000,
)
