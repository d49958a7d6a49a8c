/** `make test SUITE=containers`: the manual's pages on Docker with a current Compose. */
import { afterAll, beforeAll, setDefaultTimeout, test } from "bun:test"
import { mkdirSync, symlinkSync } from "node:fs"
import { join } from "node:path"
import { addPrograms, PAGE_HOSTS } from "../../support/cluster-page.ts"
import type { DockerHost } from "../../support/docker-host.ts"
import { DOCKER_TEST_MS, type DockerLab, startDockerLab } from "../../support/docker-lab.ts"
import { followDockerPages } from "../../support/docker-page.ts"
import { ROOT } from "../../support/environment.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { NEW_BOOT_ID } from "../../support/reboot.ts"

setDefaultTimeout(3 * DOCKER_TEST_MS)
const COMPOSE = join(ROOT, ".cache/conda-containers/bin/docker-compose")

describeAsRoot("the pages on Docker", () => {
  let lab: DockerLab
  beforeAll(async () => {
    lab = await startDockerLab([], undefined, PAGE_HOSTS)
    for (const node of lab.cluster.nodes) {
      const home = join(lab.cluster.scratch, `home-${node.name}`)
      mkdirSync(join(home, "cli-plugins"), { recursive: true })
      symlinkSync(COMPOSE, join(home, "cli-plugins/docker-compose"))
      node.machine.env.DOCKER_CONFIG = home
      addPrograms(lab.cluster, node)
    }
  })
  afterAll(() => lab?.close())

  /** Stops and starts the services in the order of their units, with a new machine in between. */
  async function reboot(docker: DockerHost): Promise<void> {
    const { node } = docker
    await docker.stop()
    await node.stop()
    await lab.cluster.powerOff(node)
    await lab.cluster.powerOn(node)
    node.machine.sh(NEW_BOOT_ID)
    await node.resume()
    await docker.start()
  }

  test("each command prints what its page shows, and ovl has no new problem afterwards", () =>
    followDockerPages(lab, reboot))
})
