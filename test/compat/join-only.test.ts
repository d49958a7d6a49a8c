/** Version 0.4.0 knows no join-only tokens, and must not take one for a token of the API. */
import { expect } from "bun:test"
import { withCluster } from "../support/cluster.ts"
import { isRoot, NOT_ROOT, testUnless } from "../support/needs.ts"
import { releasedProgram } from "./released.ts"

const released = isRoot ? releasedProgram("0.4.0") : { missing: NOT_ROOT }
const before = "path" in released ? [released.path] : []

testUnless("missing" in released ? released.missing : null)(
  "a server that is taken back to 0.4.0 refuses a join-only token at its API",
  () =>
    withCluster({ nodes: ["server"] }, async (cluster) => {
      const server = cluster.node("server")
      const ordinary = server.ovl("token create")
      const joinOnly = server.ovl("token create --join-only")
      await server.stop()
      server.program = before
      await server.resume()
      const statusWith = (token: string) =>
        server.try(["--api-url", "http://127.0.0.1:8500", "--api-token", token, "node", "ls"]).status
      expect({ ordinary: statusWith(ordinary), joinOnly: statusWith(joinOnly) }).toEqual({ ordinary: 0, joinOnly: 5 })
    }),
  120_000,
)
