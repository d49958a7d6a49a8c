/** The labels of containers in a real Docker with the containerd image store, where a build drops the former image. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { rmSync } from "node:fs"
import { join } from "node:path"
import { TestCluster, type TestNode } from "../support/cluster.ts"
import { DockerHost, whyNoDocker } from "../support/docker-host.ts"
import { DOCKER_TEST_MS } from "../support/docker-lab.ts"
import { describeUnless } from "../support/needs.ts"
import { NEW_BOOT_ID } from "../support/reboot.ts"
import { healthBecomes, serviceOf } from "../support/service-health.ts"
import { until } from "../support/wait.ts"

setDefaultTimeout(DOCKER_TEST_MS)

/** The default of Docker 29. */
const CONTAINERD_STORE = "--feature containerd-snapshotter=true --storage-driver native"
const OWN = "--network red --stop-signal KILL --label ovl.service.port=53/udp --label role=front"
const OF_IMAGE = "ovl.service.publish=5353:53/udp access=admin"

describeUnless(whyNoDocker())("containers whose image is gone", () => {
  let cluster: TestCluster
  let node: TestNode
  let host: DockerHost
  let builds = 0
  const origins = () => join(node.dataDir, "label-origins.json")
  const hintFor = (name: string) =>
    node.status().problems.find(({ code, message }) => code === "labels_omitted" && message.includes(`${name}:`))?.hint

  /** The label `build` makes each image a new one. */
  function build(labels: string): void {
    const input = `FROM busybox\nLABEL build=${++builds} ${labels}\n`
    node.machine.run("docker build -q -t app -", { input, timeoutMs: DOCKER_TEST_MS })
  }

  /** Its successor lacks the labels, and so says nothing about them. */
  function dropImageOf(container: string): void {
    build("")
    const { Image } = host.get<{ Image: string }>(`/containers/${container}/json`)!
    expect(host.refusal(`image inspect ${Image}`)).toContain("No such image")
  }

  async function hasOnlyItsOwnLabels(name: string): Promise<void> {
    const { labels } = await host.endpoint(name)
    expect(labels).toEqual({ "ovl.service.port": "53/udp", "ovl.service": name, role: "front" })
    await healthBecomes(node, name, `${name} passing`)
  }

  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1"] })
    node = cluster.node("n1")
    host = new DockerHost(node, "current")
    await host.start(CONTAINERD_STORE)
    host.importImage()
    node.ovl("network create red --subnet 10.65.10.0/24")
    node.ovl("rule add red --from label:role=front --to label:access=admin")
    await host.hasNetwork("red")
  })
  afterAll(async () => {
    await host?.close()
    await cluster?.close()
  })

  test("a restart after a build keeps service and labels, and those of the image still do not count", async () => {
    build(OF_IMAGE)
    host.docker(`run -d --name web --restart always --label tier=web ${OWN} app sleep 3600`)
    host.docker(`create --name unstarted ${OWN} app sleep 3600`)
    await hasOnlyItsOwnLabels("web")
    dropImageOf("web")
    host.docker("restart web")
    await hasOnlyItsOwnLabels("web")
  })

  test("so do a reboot, and the first start of a container", async () => {
    await host.stop()
    await node.stop()
    await cluster.powerOff(node)
    await cluster.powerOn(node)
    node.machine.sh(NEW_BOOT_ID)
    await node.resume()
    await host.start(CONTAINERD_STORE)
    host.docker("start unstarted")
    await hasOnlyItsOwnLabels("unstarted")
    const inNamespace = host.docker("inspect -f {{.NetworkSettings.SandboxKey}} web")
    await until(() => node.try("endpoint inspect web").stdout.includes(inNamespace), "web has its new endpoint")
    await hasOnlyItsOwnLabels("web")
  })

  test("a later rule selects a label of the container", async () => {
    node.ovl("rule add red --from label:tier=web --to label:build=1")
    await until(() => node.endpoint("web").labels?.tier === "web", "the label is stored")
    expect(node.endpoint("web").labels).not.toContainKey("build")
  })

  test("after an upgrade from a release that has not recorded the origins, stored labels outlast a restart", async () => {
    await node.stop()
    rmSync(origins())
    await node.resume()
    await until(() => hintFor("unstarted") !== undefined, "the container was inspected")
    host.docker("restart unstarted")
    await hasOnlyItsOwnLabels("unstarted")
  })

  test("a container that ovl first sees without its image gets no service, and status says what to do", async () => {
    await node.stop()
    build(OF_IMAGE)
    host.docker(`create --name unseen ${OWN} app sleep 3600`)
    dropImageOf("unseen")
    await node.resume()
    host.docker("start unseen")
    expect((await host.endpoint("unseen")).labels).toBeUndefined()
    expect([serviceOf(node, "unseen"), hintFor("unseen")]).toEqual([
      undefined,
      expect.stringContaining("create the container again"),
    ])
    host.docker("rm -f unseen")
    host.docker(`run -d --name unseen ${OWN} app sleep 3600`)
    await hasOnlyItsOwnLabels("unseen")
  })

  test("nothing is kept of removed containers", async () => {
    expect(await Bun.file(origins()).json()).not.toBeEmpty()
    host.removeContainers()
    await until(() => Bun.file(origins()).size === 0, "the file is removed")
  })
})
