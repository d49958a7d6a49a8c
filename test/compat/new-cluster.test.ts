/** The last release in a cluster that this build has founded. */
import { expect, test } from "bun:test"
import { type TestNode, withCluster } from "../support/cluster.ts"
import { healthy, keepTalking } from "../support/etcd-servers.ts"
import { allVote, joinServer, succeeds } from "../support/servers.ts"
import { describeWithRelease } from "./describe-release.ts"
import { LAST_RELEASE } from "./released.ts"
import { restartAs } from "./replace-program.ts"

describeWithRelease(LAST_RELEASE)(LAST_RELEASE, (path) => {
  test("joins a cluster of this build as server and as client, and runs on the founder's data directory", () =>
    withCluster({ nodes: ["founder", "server", "client"], start: false }, async ({ nodes }) => {
      const [founder, server, client] = nodes as [TestNode, TestNode, TestNode]
      await founder.serve()
      founder.ovl("network create red --subnet 10.65.10.0/24")
      founder.ovl("run -d --network red --name web --ip 10.65.10.9")
      founder.ovl("kv put founded yes")

      for (const node of [server, client]) node.program = [path]
      await joinServer(server, founder)
      await allVote([founder, server])
      await client.join(founder)
      client.ovl("run -d --network red --name app")
      client.exec("app", "ping -c 1 -w 30 web")

      const ping = keepTalking(client, "app", "10.65.10.9")
      await restartAs(founder, [path])
      await healthy(...nodes)
      expect({
        version: founder.status().node.version,
        key: (await succeeds(founder, "kv get founded")).stdout.trim(),
        lostPings: await ping.stop(),
      }).toEqual({ version: LAST_RELEASE, key: "yes", lostPings: 0 })
    }))
})
