/** `make test SUITE=containers`: docs/integrations/docker.md with a current Compose. */
import { afterAll, beforeAll, setDefaultTimeout, test } from "bun:test"
import { mkdirSync, symlinkSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { ovlCommand } from "../../support/cluster.ts"
import type { DockerHost } from "../../support/docker-host.ts"
import { DOCKER_TEST_MS, type DockerLab, startDockerLab } from "../../support/docker-lab.ts"
import { followDockerPage } from "../../support/docker-page.ts"
import { ROOT } from "../../support/environment.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { NEW_BOOT_ID } from "../../support/reboot.ts"

setDefaultTimeout(2 * DOCKER_TEST_MS)
const COMPOSE = join(ROOT, ".cache/conda-containers/bin/docker-compose")

describeAsRoot("the page on Docker", () => {
  let lab: DockerLab
  beforeAll(async () => {
    lab = await startDockerLab()
    for (const { machine, name } of lab.cluster.nodes) {
      const home = join(lab.cluster.scratch, `home-${name}`)
      for (const part of ["bin", "cli-plugins"]) mkdirSync(join(home, part), { recursive: true })
      symlinkSync(COMPOSE, join(home, "cli-plugins/docker-compose"))
      writeFileSync(join(home, "bin/ovl"), `#!/bin/sh\nexec ${ovlCommand().join(" ")} "$@"\n`, { mode: 0o755 })
      Object.assign(machine.env, { PATH: `${home}/bin:${machine.env.PATH}`, DOCKER_CONFIG: home })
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

  test("each command prints what the page shows, and ovl has no new problem afterwards", () =>
    followDockerPage(lab, reboot))
})
