/** `make test SUITE=containers`: runs the Compose project and the other commands of docs/integrations/docker.md as printed. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { ovlCommand } from "../../support/cluster.ts"
import { DOCKER_PAGE, type PageCommand, parsePage } from "../../support/console-page.ts"
import type { DockerHost } from "../../support/docker-host.ts"
import { DOCKER_TEST_MS, type DockerLab, startDockerLab } from "../../support/docker-lab.ts"
import { ROOT } from "../../support/environment.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { differences, PageShell } from "../../support/page-runner.ts"
import { importPublicImages } from "../../support/public-images.ts"
import { NEW_BOOT_ID } from "../../support/reboot.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(2 * DOCKER_TEST_MS)
const COMPOSE = join(ROOT, ".cache/conda-containers/bin/docker-compose")
const PAGE = parsePage(readFileSync(join(ROOT, DOCKER_PAGE), "utf8"))

/** A host of the page, with the reader's directory and shell. */
class PageHost {
  readonly #lab: DockerLab
  readonly #docker: DockerHost
  readonly directory: string
  #shell: PageShell

  constructor(lab: DockerLab, docker: DockerHost) {
    this.#lab = lab
    this.#docker = docker
    const { machine, name } = docker.node
    const home = join(lab.cluster.scratch, `home-${name}`)
    this.directory = join(home, "project")
    for (const part of ["project", "bin", "cli-plugins"]) mkdirSync(join(home, part), { recursive: true })
    symlinkSync(COMPOSE, join(home, "cli-plugins/docker-compose"))
    writeFileSync(join(home, "bin/ovl"), `#!/bin/sh\nexec ${ovlCommand().join(" ")} "$@"\n`, { mode: 0o755 })
    const PATH = `${home}/bin:${machine.env.PATH}`
    Object.assign(machine.env, { PATH, DOCKER_CONFIG: home, COMPOSE_PROGRESS: "quiet" })
    this.#shell = new PageShell(machine, this.directory)
  }

  /** Describes how the output differs from the page; empty if it does not. */
  async run(command: PageCommand): Promise<string> {
    if (command.text !== "reboot") return differences(DOCKER_PAGE, [await this.#shell.run(command, DOCKER_TEST_MS)])
    await this.#reboot()
    return ""
  }

  /** Stops and starts the services in the order of their units, with a new machine in between. */
  async #reboot(): Promise<void> {
    const docker = this.#docker
    const { node } = docker
    await docker.stop()
    await node.stop()
    await this.#lab.cluster.powerOff(node)
    await this.#lab.cluster.powerOn(node)
    node.machine.sh(NEW_BOOT_ID)
    await node.resume()
    await docker.start()
    await until(() => docker.docker("ps -q --filter health=starting") === "", "the health checks have a result")
    this.#shell = new PageShell(node.machine, this.directory)
  }
}

describeAsRoot("the page on Docker", () => {
  let lab: DockerLab
  beforeAll(async () => {
    lab = await startDockerLab()
    importPublicImages([lab.one, lab.two])
  })
  afterAll(() => lab?.close())

  test("each command prints what the page shows, and ovl has no new problem afterwards", async () => {
    const engines = [lab.one, lab.two]
    const hosts = new Map(engines.map((docker) => [docker.node.name, new PageHost(lab, docker)]))
    for (const step of PAGE.steps) {
      if (step.kind === "command") expect(await hosts.get(step.host!)!.run(step)).toBe("")
      else for (const { directory } of hosts.values()) writeFileSync(join(directory, step.name), step.text)
    }
    expect(PAGE.notRun).toEqual([])
    for (const { node } of engines) expect(node.status().problems.map(({ code }) => code)).toEqual(["single_server"])
  })
})
