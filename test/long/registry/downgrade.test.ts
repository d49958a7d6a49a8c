/** Version 0.2.0 on the data of a server that has had registrations. */
import { expect } from "bun:test"
import { loadIdentity } from "../../../src/agent/host/identity.ts"
import { releasedProgram } from "../../compat/released.ts"
import { ovlCommand, type TestNode, withCluster } from "../../support/cluster.ts"
import { isRoot, NOT_ROOT, testUnless } from "../../support/needs.ts"
import { allVote, joinServer } from "../../support/servers.ts"
import { until } from "../../support/wait.ts"

const released = isRoot ? releasedProgram("0.2.0") : { missing: NOT_ROOT }
const before = "path" in released ? [released.path] : []

async function put(node: TestNode, path: string, body?: object): Promise<void> {
  const unix = node.machine.file("/run/ovl/ovl.sock")
  const answer = await fetch(`http://ovl/v1/${path}`, { method: "PUT", body: JSON.stringify(body), unix })
  expect(answer.status, await answer.text()).toBe(200)
}

testUnless("missing" in released ? released.missing : null)(
  "it does not start while a registration exists, and starts and takes a second server afterwards",
  () =>
    withCluster({ nodes: ["server", "late"], start: false }, async ({ nodes }) => {
      const [server, late] = nodes as [TestNode, TestNode]
      const restartAs = async (program: string[]) => {
        await server.stop()
        server.program = program
        await server.serve()
      }
      await server.serve()
      await put(server, "agent/service/register", { Name: "web", Check: { TTL: "1h", Status: "passing" } })
      await put(server, "agent/check/fail/service:web")
      await until(() => loadIdentity(server.dataDir)?.format === 3, "the data directory is marked")
      await expect(restartAs(before)).rejects.toThrow("node.json")

      await restartAs(ovlCommand())
      await put(server, "agent/service/deregister/web")
      await until(() => loadIdentity(server.dataDir)?.format === 1, "the mark is removed")
      await restartAs(before)
      server.ovl("kv put after downgrade")
      late.program = before
      await joinServer(late, server)
      await allVote([server, late])
      expect(late.ovl("kv get after")).toBe("downgrade")
    }),
  180_000,
)
