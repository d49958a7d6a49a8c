/** A network of 0.5.0 has no `--proxy-labels`, and an upgrade must not publish the labels of its containers. */
import { expect } from "bun:test"
import { type TestNode, withCluster } from "../support/cluster.ts"
import { DockerHost, whyNoDocker } from "../support/docker-host.ts"
import { DOCKER_TEST_MS } from "../support/docker-lab.ts"
import { isRoot, NOT_ROOT, testUnless } from "../support/needs.ts"
import { ofCompose, passingOf, routed, startSite } from "../support/proxy-labels.ts"
import { until } from "../support/wait.ts"
import { releasedProgram } from "./released.ts"
import { upgradeAllAtOnce } from "./replace-program.ts"

const released = isRoot ? releasedProgram("0.5.0") : { missing: NOT_ROOT }
const before = "path" in released ? [released.path] : []
const test = testUnless("missing" in released ? released.missing : whyNoDocker())

function warned(node: TestNode, text: string): Promise<void> {
  const warnings = () => JSON.stringify(node.status().problems.filter(({ code }) => code === "proxy_labels_ignored"))
  return until(
    () => warnings().includes(text),
    () => `status has ${text}: ${warnings()}`,
  )
}

test(
  "an upgrade lists no container until the command of status has run",
  () =>
    withCluster({ nodes: ["server", "client"], start: false }, async ({ nodes }) => {
      const [server, client] = nodes as [TestNode, TestNode]
      for (const node of nodes) node.program = before
      await server.serve()
      await client.join(server)
      const host = new DockerHost(client)
      try {
        await host.start()
        host.importImage()
        client.ovl("network create red --subnet 10.65.10.0/24")
        server.ovl("attach --network red --host")
        await host.hasNetwork("red")
        const labels = { ...ofCompose("shop"), ...routed("blog") }
        startSite(host, "blog", labels, "--network=red", "--ip=10.65.10.80", "--expose=80")
        await host.endpoint("blog")

        await upgradeAllAtOnce(nodes)
        await warned(client, "network red was created without --proxy-labels")
        await warned(client, "ovl network update red --proxy-labels")
        expect(passingOf(server, "web-shop")).toEqual([])
        // Without the key, the file would turn the setting on in a cluster that lacks the network.
        expect(server.ovl("export")).toContain("proxy-labels: false")
        server.ovl("network update red --proxy-labels")
        await until(() => passingOf(server, "web-shop").join() === "10.65.10.80:80", "the running container is listed")
      } finally {
        await host.close()
      }
    }),
  DOCKER_TEST_MS,
)
