/** Networks without a subnet, a gateway or DHCP beside version 0.2, which would program them wrongly. */
import { expect } from "bun:test"
import { loadIdentity } from "../../src/agent/host/identity.ts"
import { ovlCommand, type TestNode, withCluster } from "../support/cluster.ts"
import { isRoot, NOT_ROOT, testUnless } from "../support/needs.ts"
import { until } from "../support/wait.ts"
import { releasedProgram } from "./released.ts"

const released = isRoot ? releasedProgram("0.2.0") : { missing: NOT_ROOT }
const before = "path" in released ? [released.path] : []

testUnless("missing" in released ? released.missing : null)(
  "a node of 0.2 prevents a plain segment, and neither joins, starts nor follows while there is one",
  () =>
    withCluster({ nodes: ["server", "client", "late"], start: false }, async ({ nodes }) => {
      const [server, client, late] = nodes as [TestNode, TestNode, TestNode]
      const resume = (node: TestNode) => (node === server ? node.serve() : node.resume())
      server.program = late.program = before
      await server.serve()
      await client.join(server)
      for (const options of ["--subnet none", "--gateway none", "--subnet 10.1.0.0/31", "--no-dhcp"]) {
        const { status, stderr } = client.try(`network create plain ${options}`)
        expect([options, status, stderr]).toEqual([options, 4, expect.stringContaining("older: server (0.2.0)")])
      }

      server.program = ovlCommand()
      await resume(server)
      await until(() => client.try("network create wire --subnet none").status === 0, "the wire is created")
      await expect(late.join(server)).rejects.toThrow("network wire with --subnet none: needs version 0.3.0")

      for (const node of [client, server]) {
        await until(() => loadIdentity(node.dataDir)?.format === 3, "the data directory is marked")
        await node.stop()
        node.program = before
        await expect(resume(node)).rejects.toThrow("node.json")
      }
      server.program = client.program = ovlCommand()
      for (const node of [server, client]) await resume(node)
      server.ovl("network rm wire")
      await until(() => loadIdentity(client.dataDir)?.format === 1, "the mark is removed")

      // Stopped before the network exists, nothing marks its data directory.
      await client.stop()
      server.ovl("network create plain --no-dhcp")
      client.program = before
      await resume(client)
      await until(() => client.daemon!.stderr.includes("network plain with --no-dhcp"), "the stream is refused")
      expect(client.try("network create red").stderr).toContain("with --no-dhcp, which needs version 0.3.0")
      server.ovl("network rm plain")
      server.ovl("network create red")
      await client.untilHasNetwork("red")
      client.ovl("run -d --network red --name web")
    }),
  180_000,
)
