/** Version 0.2 does not mark the workloads of secure networks. */
import { expect } from "bun:test"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { until } from "../support/wait.ts"
import { isRoot, testUnless } from "../support/needs.ts"
import { reboot } from "../support/reboot.ts"
import { releasedProgram } from "./released.ts"
import { upgradeAllAtOnce } from "./replace-program.ts"

const released = isRoot ? releasedProgram("0.2.0") : { missing: "needs root" }

testUnless("missing" in released ? released.missing : null)(
  "workloads of secure networks of 0.2 stay off plain networks after the upgrade",
  async () => {
    const cluster = await TestCluster.start({ nodes: ["server", "client"], start: false })
    try {
      const [server, client] = cluster.nodes as [TestNode, TestNode]
      for (const node of cluster.nodes) node.program = "path" in released ? [released.path] : []
      await server.serve({ extra: ["--secure-by-default"] })
      await client.join(server)
      for (const name of ["early", "late", "open --no-secure"]) server.ovl(`network create ${name}`)
      expect(server.network("early").secure).toBe(true)
      await client.untilHasNetwork("open")
      for (const name of ["early", "late", "open"])
        client.ovl(`run -d --restart always --network ${name} --name on-${name}`)
      const replace = (name: string) => {
        server.ovl(`network rm --force ${name}`)
        server.ovl(`network create ${name} --no-secure`)
      }
      replace("early")
      await until(
        () => client.try("network inspect early").stdout.includes('"secure": false'),
        "the client has noticed",
      )
      await upgradeAllAtOnce(cluster.nodes)
      await reboot(client)
      for (const name of ["late", "open"]) replace(name)
      await client.resume()
      await until(() => client.network("open").id === server.network("open").id, "the client has caught up")
      await client.stop()
      await reboot(client)
      await client.resume()
      await until(() => server.network("open").endpoints.length === 1, "the plain workload is back")
      const held = client.status().problems.filter(({ code }) => code === "network_not_secure")
      expect(held.map(({ message }) => message.split(" ")[1]).sort()).toEqual(["on-early", "on-late"])
      expect(["early", "late"].flatMap((name) => server.network(name).endpoints)).toEqual([])
    } finally {
      await cluster.close()
    }
  },
  180_000,
)
