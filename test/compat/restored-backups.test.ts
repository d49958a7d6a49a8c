/** The backup of each release is restored by this build. Its records name the release, and still the clients return. */
import { expect, test } from "bun:test"
import { rmSync } from "node:fs"
import { withCluster } from "../support/cluster.ts"
import { healthy } from "../support/etcd-servers.ts"
import { describeAsRoot } from "../support/needs.ts"
import { until } from "../support/wait.ts"
import { CLIENT, LASTING, SERVERS } from "./cluster-data.ts"
import { openFixture, restoreOptions } from "./cluster-fixture.ts"
import { fixturesOf } from "./fixtures.ts"
import { releasesSince } from "./released.ts"

describeAsRoot("an upgraded client returns with its workload to the server that has restored a backup", () => {
  test.each(releasesSince("0.2.0"))("of %s", (release) =>
    // The machines have the addresses that they had in the fixture.
    withCluster({ nodes: [...SERVERS, CLIENT], start: false }, async (cluster) => {
      const server = cluster.node(SERVERS[0]!)
      const client = cluster.node(CLIENT)
      openFixture(fixturesOf(release), cluster)
      rmSync(server.dataDir, { recursive: true })
      await server.serve({ extra: restoreOptions(fixturesOf(release)) })
      await client.resume()

      const record = () => server.nodes().find(({ name }) => name === CLIENT)!
      await until(
        () => record().state === "alive" && record().version !== release,
        "the client is recorded as upgraded",
      )
      await healthy(client)
      server.ovl("run -d --network vault --name peer")
      expect(server.exec("peer", `ping -c 1 -w 30 ${LASTING}`)).toContain("(10.70.0.70): icmp_seq")
      expect(client.ovl("kv get config/port")).toBe("8080")
    }),
  )
})
