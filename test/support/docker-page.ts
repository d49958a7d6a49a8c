/** Runs the pages of the manual that need Docker. */
import { followPage } from "./cluster-page.ts"
import type { DockerHost } from "./docker-host.ts"
import type { DockerLab } from "./docker-lab.ts"
import { importPublicImages } from "./public-images.ts"
import { until } from "./wait.ts"

const DOCKER_PAGES = ["docs/tasks/compose.md", "docs/integrations/docker.md"]

/** The nodes are `PAGE_HOSTS`, and have `ovl` and `docker compose`. After `reboot`, ovl and Docker run again. */
export async function followDockerPages(
  { cluster, one, two }: Omit<DockerLab, "close">,
  reboot: (host: DockerHost) => Promise<void>,
): Promise<void> {
  importPublicImages("docker", cluster.nodes)
  for (const { machine } of cluster.nodes) machine.env.COMPOSE_PROGRESS = "quiet"
  for (const page of DOCKER_PAGES)
    await followPage(page, cluster, async (node) => {
      const docker = node === one.node ? one : two
      await reboot(docker)
      await until(() => docker.docker("ps -q --filter health=starting") === "", "the health checks have a result")
    })
}
