/** The released build would send a secure network in plain, so the two never meet. */
import { expect } from "bun:test"
import { ovlCommand, TestCluster, type TestNode } from "../support/cluster.ts"
import { until } from "../support/machine.ts"
import { isRoot, testUnless } from "../support/needs.ts"
import { loadIdentity } from "../../src/agent/host/identity.ts"
import { releasedProgram } from "./released.ts"

const released = isRoot ? releasedProgram("0.1.0") : { missing: "needs root" }
const before = "path" in released ? [released.path] : []

testUnless("missing" in released ? released.missing : null)(
  "a node of the released build prevents a secure network, and cannot join or return while there is one",
  async () => {
    const cluster = await TestCluster.start({ nodes: ["server", "old", "late"], start: false })
    try {
      const [server, old, late] = cluster.nodes as [TestNode, TestNode, TestNode]
      old.program = late.program = before
      await server.serve()
      await old.join(server)
      const create = () => server.try("network create vault --secure")
      expect(create()).toMatchObject({ status: 4, stderr: expect.stringContaining("older: old (0.1.0)") })

      old.program = ovlCommand()
      await old.resume()
      await until(() => create().status === 0, "the network is created")
      await until(() => old.status().tunnel !== undefined, "the node has its tunnel")
      await expect(late.join(server)).rejects.toThrow("secure network vault: needs version 0.2.0")
      old.program = before
      await expect(old.resume()).rejects.toThrow("node.json")

      old.program = ovlCommand()
      await old.resume()
      server.ovl("network rm vault")
      await until(() => loadIdentity(old.dataDir)?.format === 1, "the node has removed its tunnel")
      old.program = before
      await old.resume()

      // Stopped before the network exists, nothing marks its data directory.
      old.program = ovlCommand()
      await old.resume()
      await until(() => server.nodes().every(({ version }) => version !== "0.1.0"), "the upgrade is recorded")
      await old.stop()
      expect(create().status).toBe(0)
      old.program = before
      await old.resume()
      await until(() => server.status().problems.some(({ code }) => code === "node_cannot_encrypt"), "it is reported")
      expect(old.try("run -d --network vault --name plain").stderr).toContain("has no WireGuard tunnel")
    } finally {
      await cluster.close()
    }
  },
  180_000,
)
