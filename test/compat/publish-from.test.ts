/** Version 0.4.0 would serve a port with `--publish-from` to every client. */
import { expect } from "bun:test"
import { ovlCommand, withCluster } from "../support/cluster.ts"
import { isRoot, NOT_ROOT, testUnless } from "../support/needs.ts"
import { releasedProgram } from "./released.ts"

const released = isRoot ? releasedProgram("0.4.0") : { missing: NOT_ROOT }
const before = "path" in released ? [released.path] : []
const test = testUnless("missing" in released ? released.missing : null)
const LIMITED = "-p 8080:80 --publish-from 192.0.2.0/24"

test(
  "under a leader of 0.4.0, each use of the option is refused with that node's name",
  () =>
    withCluster({ nodes: ["old", "new"], start: false }, async (cluster) => {
      const server = cluster.node("old")
      const client = cluster.node("new")
      server.program = before
      await server.serve()
      await client.join(server)
      client.ovl("network create red")
      client.ovl("service create web --network red --port 80")
      client.machine.run("ip netns add own")
      const input = "{name: f, networks: {blue: {services: {db: {port: 80, publish-from: 192.0.2.7}}}}}"
      for (const line of [
        `service create api --network red --port 80 ${LIMITED}`,
        `service update web ${LIMITED}`,
        `run -d --network red ${LIMITED}`,
        `attach --network red --netns own ${LIMITED}`,
        "apply -",
      ])
        expect(client.try(line, { input }).stderr).toContain("older: old (0.4.0)")
      // A daemon that has not been restarted after an upgrade must not ignore the option.
      server.program = ovlCommand()
      expect(server.try(`run -d --network red ${LIMITED}`).stderr).toContain("publishFrom")
    }),
  120_000,
)

test(
  "0.4.0 neither joins beside a limited service, nor starts on a node with a stopped limited workload",
  () =>
    withCluster({ nodes: ["server"] }, async (cluster) => {
      const server = cluster.node("server")
      const old = await cluster.addNode("old")
      const restartAs = async (program: readonly string[]) => {
        await server.stop()
        server.program = program
        await server.resume()
      }
      server.ovl("network create red")
      server.ovl(`service create web --network red --port 80 ${LIMITED}`)
      old.program = before
      await expect(old.join(server)).rejects.toThrow("--publish-from")
      server.ovl("service rm web")
      server.ovl(`run -d --network red --name admin --restart unless-stopped ${LIMITED}`)
      server.ovl("stop admin")
      await expect(restartAs(before)).rejects.toThrow("node.json")
      await restartAs(ovlCommand())
      expect(server.status().downgradeBlockers).toMatchObject([{ names: ["admin"] }])
      server.ovl("rm admin")
      await restartAs(before)
    }),
  120_000,
)
