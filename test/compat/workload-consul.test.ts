/** Version 0.4.0 knows neither `--consul` nor `net:consul`. */
import { expect } from "bun:test"
import { ovlCommand, withCluster } from "../support/cluster.ts"
import { isRoot, NOT_ROOT, testUnless } from "../support/needs.ts"
import { releasedProgram } from "./released.ts"

const released = isRoot ? releasedProgram("0.4.0") : { missing: NOT_ROOT }
const before = "path" in released ? [released.path] : []
const test = testUnless("missing" in released ? released.missing : null)

test(
  "under a leader of 0.4.0, each use of the feature is refused with that node's name",
  () =>
    withCluster({ nodes: ["old", "new"], start: false }, async (cluster) => {
      const server = cluster.node("old")
      const client = cluster.node("new")
      server.program = before
      await server.serve()
      await client.join(server)
      client.ovl("network create red --consul off")
      for (const line of [
        "network create green --consul read",
        "network update red --consul write",
        "rule add red --from any --to net:consul",
        "apply -",
      ])
        expect(client.try(line, { input: "{name: f, networks: {blue: {consul: read}}}" }).stderr).toContain(
          "older: old (0.4.0)",
        )
    }),
  120_000,
)

test(
  "0.4.0 starts on the data directory only after --consul off",
  () =>
    withCluster({ nodes: ["server"] }, async (cluster) => {
      const server = cluster.node("server")
      const restartAs = async (program: readonly string[]) => {
        await server.stop()
        server.program = program
        await server.resume()
      }
      server.ovl("network create red --consul write")
      await expect(restartAs(before)).rejects.toThrow("node.json")
      await restartAs(ovlCommand())
      server.ovl("network update red --consul off")
      await restartAs(before)
      expect(server.network("red").name).toBe("red")
    }),
  120_000,
)
