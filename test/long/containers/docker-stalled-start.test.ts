/**
 * Before version 28, Docker creates a container's namespace after its last call of the driver. These tests stop ovl's
 * daemon at that moment, as an overloaded host may.
 */
import { afterAll, afterEach, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { existsSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { DockerEdge } from "../../support/docker-edge.ts"
import { engineVersion, whyNoDocker } from "../../support/docker-host.ts"
import { DOCKER_TEST_MS } from "../../support/docker-lab.ts"
import { describeUnless } from "../../support/needs.ts"
import { answering, API, OTHER, WATCHED } from "../../support/outside.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(DOCKER_TEST_MS)
const whyNot =
  whyNoDocker() ?? (Number.parseInt(engineVersion(), 10) >= 28 ? "Docker waits for the driver since version 28" : null)

describeUnless(whyNot)("a container that starts while the daemon stalls", () => {
  let edge: DockerEdge
  /** The runtime `waiting` creates this file before a container's namespace, and waits until the file is removed. */
  let waiting: string

  beforeAll(async () => {
    edge = await DockerEdge.start()
    waiting = join(edge.cluster.scratch, "waiting")
    const runtime = join(edge.cluster.scratch, "runtime")
    const wait = `touch ${waiting}; while [ -e ${waiting} ]; do sleep 0.01; done`
    writeFileSync(runtime, `#!/bin/sh\ncase " $* " in *" create "*) ${wait};; esac\nexec runc "$@"\n`, { mode: 0o755 })
    await edge.engine.stop()
    await edge.engine.start(`--add-runtime waiting=${runtime}`)
    edge.engine.docker("network create side")
  })
  afterEach(() => edge.engine.removeContainers())
  afterAll(() => edge?.close())

  /** Returns what gets out of a container on this network and on a bridge network before the daemon continues. */
  async function stalledStart(network: string) {
    const { engine, node, outside } = edge
    engine.docker(`create --stop-signal KILL --runtime waiting --name app --network ${network} busybox sleep 3600`)
    engine.docker("network connect side app")
    const before = outside.arrivals()
    const start = node.machine.start(["docker", "start", "app"])
    await until(() => existsSync(waiting), "Docker has called the runtime")
    node.daemon!.signal("SIGSTOP")
    try {
      rmSync(waiting)
      await start.waitForOutput("app")
      const answers = answering(edge.inside("app"), [], [`${WATCHED}:7/udp`, `${WATCHED}:80`])
      return { answers, arrivals: outside.arrivals() - before }
    } finally {
      node.daemon!.signal("SIGCONT")
    }
  }

  test("sends nothing past its closed egress", async () => {
    await edge.createNetwork("shut", "--closed-egress")
    edge.node.ovl(`rule add shut --from app --to ${API} --port 80`)
    expect(await stalledStart("shut")).toEqual({ answers: [], arrivals: 0 })
    await until(() => answering(edge.inside("app"), [], [`${API}:80`]).length > 0, "the allowed address answers")
  })

  test("sends nothing past its routes", async () => {
    await edge.createNetwork("routed")
    edge.node.ovl("run -d --network routed --name router")
    edge.node.ovl(`route add routed --to ${WATCHED}/32 --via router`)
    expect(await stalledStart("routed")).toEqual({ answers: [], arrivals: 0 })
    await until(() => answering(edge.inside("app"), [], [`${OTHER}:80`]).length > 0, "another address answers")
  })
})
