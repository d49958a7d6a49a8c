/** Runs the Compose project and the other commands of docs/integrations/docker.md as printed. */
import { expect } from "bun:test"
import { mkdirSync, readFileSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { parsePage } from "./console-page.ts"
import type { DockerHost } from "./docker-host.ts"
import { DOCKER_TEST_MS, type DockerLab } from "./docker-lab.ts"
import { ROOT } from "./environment.ts"
import { differences, PageShell } from "./page-runner.ts"
import { importPublicImages } from "./public-images.ts"
import { until } from "./wait.ts"

const DOCKER_PAGE = "docs/integrations/docker.md"

/** Both hosts have `ovl` and `docker compose`. After `reboot`, ovl and Docker run again. */
export async function followDockerPage(
  { cluster, one, two }: Omit<DockerLab, "close">,
  reboot: (host: DockerHost) => Promise<void>,
): Promise<void> {
  const page = parsePage(readFileSync(join(ROOT, DOCKER_PAGE), "utf8"))
  importPublicImages([one, two])
  const readers = [one, two].map((docker) => {
    const { machine, name } = docker.node
    const directory = join(cluster.scratch, `project-${name}`)
    mkdirSync(directory)
    machine.env.COMPOSE_PROGRESS = "quiet"
    return { docker, directory, shell: new PageShell(machine, directory) }
  })
  for (const step of page.steps) {
    if (step.kind === "hidden") {
      for (const { shell } of readers) await shell.runHidden(step, DOCKER_TEST_MS)
      continue
    }
    if (step.kind === "file") {
      for (const { directory } of readers) writeFileSync(join(directory, step.name), step.text)
      continue
    }
    const reader = readers.find(({ docker }) => docker.node.name === step.host)!
    if (step.text !== "reboot") {
      expect(differences(DOCKER_PAGE, [await reader.shell.run(step, DOCKER_TEST_MS)])).toBe("")
      continue
    }
    await reboot(reader.docker)
    await until(() => reader.docker.docker("ps -q --filter health=starting") === "", "the health checks have a result")
    reader.shell = new PageShell(reader.docker.node.machine, reader.directory)
  }
  expect(page.notRun).toEqual([])
  for (const { node } of [one, two]) expect(node.status().problems.map(({ code }) => code)).toEqual(["single_server"])
}
