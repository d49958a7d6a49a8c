/** The way back to 0.2.0, which does not know the write-ahead file. */
import { expect } from "bun:test"
import { ovlCommand, withCluster } from "../support/cluster.ts"
import { isRoot, NOT_ROOT, testUnless } from "../support/needs.ts"
import { releasedProgram } from "./released.ts"

const released = isRoot ? releasedProgram("0.2.0") : { missing: NOT_ROOT }
const before = "path" in released ? [released.path] : []

testUnless("missing" in released ? released.missing : null)(
  "0.2 refuses the directory of a killed server, and has all its writes after a start and a stop of this build",
  () =>
    withCluster({ nodes: ["server"], start: false }, async (cluster) => {
      const server = cluster.node("server")
      await server.serve()
      server.ovl("kv put acknowledged yes")
      await server.stop("SIGKILL")

      server.program = before
      await expect(server.serve()).rejects.toThrow("a newer version of ovl wrote it")
      server.program = ovlCommand()
      await server.serve()
      expect((await server.stop())?.stderr).toContain("write-ahead file recovered")
      server.program = before
      await server.serve()
      expect(server.ovl("kv get acknowledged")).toBe("yes")
    }),
  120_000,
)
