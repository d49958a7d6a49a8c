/** A trace from a Docker container with closed egress, which leaves by Docker's bridge and not by ovl's. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { DockerEdge } from "../../support/docker-edge.ts"
import { whyNoDocker } from "../../support/docker-host.ts"
import { DOCKER_TEST_MS } from "../../support/docker-lab.ts"
import { describeUnless } from "../../support/needs.ts"
import { NAS } from "../../support/outside.ts"

setDefaultTimeout(DOCKER_TEST_MS)

describeUnless(whyNoDocker())("a container with closed egress", () => {
  let edge: DockerEdge
  beforeAll(async () => {
    edge = await DockerEdge.start()
    await edge.createNetwork("shut", "--closed-egress")
    await edge.runSender("app", "--network shut")
  })
  afterAll(() => edge?.close())

  test.each([NAS, "dns:api.example.test"])("a trace to %s prints the rule that lets it pass", (to) => {
    const command = `rule add shut --from app --to ${to} --port 80/tcp`
    const { stderr } = edge.node.try(`trace app ${to} --port 80`)
    expect(stderr).not.toContain("warning")
    expect(stderr).toContain(`hint: ovl ${command}`)
    edge.node.ovl(command)
    expect(edge.node.try(`trace app ${to} --port 80`)).toMatchObject({ status: 0, stderr: "" })
  })
})
