/** The choice of subnets while a cluster of 0.5.0, whose nodes report no routes, is upgraded and taken back. */
import { expect, setDefaultTimeout } from "bun:test"
import { ovlCommand, TestCluster, type TestNode } from "../support/cluster.ts"
import { addRoutes } from "../support/host-routes.ts"
import { isRoot, NOT_ROOT, testUnless } from "../support/needs.ts"
import { until } from "../support/wait.ts"
import { releasedProgram } from "./released.ts"

setDefaultTimeout(120_000)

const released = isRoot ? releasedProgram("0.5.0") : { missing: NOT_ROOT }

testUnless("missing" in released ? released.missing : null)(
  "a node's routes are avoided once it and the server are upgraded, whichever node creates the network",
  async () => {
    const before = "path" in released ? [released.path] : []
    const cluster = await TestCluster.start({ nodes: ["server", "old", "new"], start: false })
    const server = cluster.node("server")
    const old = cluster.node("old")
    const current = cluster.node("new")
    const create = (node: TestNode, name: string) => {
      node.ovl(`network create ${name}`)
      return node.network(name).subnets[0]!.subnet
    }
    const restartServer = async (program: readonly string[]) => {
      await server.stop()
      server.program = program
      await server.serve()
      const version = () => server.nodes().find(({ name }) => name === "server")!.version
      const knows = (node: TestNode) =>
        node.nodes().some((each) => each.name === "server" && each.version === version())
      await until(
        () => (version() === "0.5.0") === (program === before) && [old, current].every(knows),
        "the version is known",
      )
    }
    try {
      server.program = before
      old.program = before
      await server.serve()
      await old.join(server)
      await current.join(server)
      addRoutes(current, "10.0.0.0/16")
      const underOld = create(current, "a")
      await restartServer(ovlCommand())
      const byNew = create(current, "b")
      const byOld = create(old, "c")
      await restartServer(before)
      expect({ underOld, byNew, byOld, takenBack: create(current, "d") }).toEqual({
        underOld: "10.0.1.0/24",
        byNew: "10.1.0.0/24",
        byOld: "10.1.1.0/24",
        takenBack: "10.1.2.0/24",
      })
    } finally {
      await cluster.close()
    }
  },
)
