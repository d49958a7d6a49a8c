/** An upgrade corrects the endpoints of running containers: 0.2.0 stores no labels, and 0.6.0 those of images too. */
import { expect, test } from "bun:test"
import { withCluster } from "../support/cluster.ts"
import { DockerHost, whyNoDocker } from "../support/docker-host.ts"
import { serviceOf } from "../support/service-health.ts"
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

describeWithRelease("0.6.0", whyNoDocker())("a running container of 0.6.0", (path) => {
  test("loses the labels of its image by an upgrade, and keeps its own", () =>
    withCluster({ nodes: ["server"], start: false }, async (cluster) => {
      const node = cluster.node("server")
      const host = new DockerHost(node, "installed")
      node.program = [path]
      try {
        await host.start()
        host.importImage()
        await node.serve()
        node.ovl("network create red")
        node.ovl("service create api --network red --select label:role=api --port 53/udp")
        await host.hasNetwork("red")
        host.run("own", "--network red --label role=api")
        host.docker("commit own labelled")
        host.docker("run -d --stop-signal KILL --name foreign --network red labelled sleep 3600")
        const members = () => serviceOf(node, "api")!.members.map(({ name }) => name)
        await until(() => members().length === 2, "both containers are members")

        await upgradeAllAtOnce(cluster.nodes)
        await until(() => !members().includes("foreign"), "the image's label is removed")
        expect(members()).toEqual(["own"])
      } finally {
        await host.close()
      }
    }))
})
