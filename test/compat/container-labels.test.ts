/** Version 0.2.0 stores no labels, so an upgrade has to complete the endpoints of running containers. */
import { expect, test } from "bun:test"
import { withCluster } from "../support/cluster.ts"
import { DockerHost, whyNoDocker } from "../support/docker-host.ts"
import { until } from "../support/wait.ts"
import { describeWithRelease } from "./describe-release.ts"
import { upgradeAllAtOnce } from "./replace-program.ts"

describeWithRelease("0.2.0", whyNoDocker())("a running container of 0.2.0", (path) => {
  test("gets its labels and its service by an upgrade", () =>
    withCluster({ nodes: ["server", "client"], start: false }, async (cluster) => {
      const server = cluster.node("server")
      const host = new DockerHost(cluster.node("client"), "installed")
      for (const node of cluster.nodes) node.program = [path]
      try {
        await host.start()
        host.importImage()
        await server.serve()
        await host.node.join(server)
        server.ovl("network create red")
        await host.hasNetwork("red")
        host.run("web", "--network red --label ovl.service.port=80 --label ovl.service.check=none")
        expect((await host.endpoint("web")).labels).toBeUndefined()

        await upgradeAllAtOnce(cluster.nodes)
        await until(() => server.try("service inspect web").status === 0, "the labels have created the service")
        expect(server.endpoint("web").labels).toMatchObject({ "ovl.service.port": "80" })
      } finally {
        await host.close()
      }
    }))
})
