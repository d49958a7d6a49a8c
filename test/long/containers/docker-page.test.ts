/** `make test SUITE=containers`: the manual's pages on Docker with a current Compose. */
import { afterAll, beforeAll, setDefaultTimeout, test } from "bun:test"
import { addPrograms, followPage, PAGE_HOSTS } from "../../support/cluster-page.ts"
import { CONDA_COMPOSE, useCompose } from "../../support/compose.ts"
import { DOCKER_TEST_MS, type DockerLab, rebootDockerHost, startDockerLab } from "../../support/docker-lab.ts"
import { followDockerPages } from "../../support/docker-page.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { importPublicImages } from "../../support/public-images.ts"

setDefaultTimeout(3 * DOCKER_TEST_MS)

describeAsRoot("the pages on Docker", () => {
  let lab: DockerLab
  beforeAll(async () => {
    lab = await startDockerLab([], undefined, PAGE_HOSTS)
    useCompose(lab, CONDA_COMPOSE)
    for (const node of lab.cluster.nodes) addPrograms(lab.cluster, node)
  })
  afterAll(() => lab?.close())

  test("each command of the first day prints what the page shows", () => {
    importPublicImages("docker", lab.cluster.nodes, ["redis"])
    return followPage("docs/start/first-day.md", lab.cluster)
  })

  test("each command prints what its page shows, and ovl has no new problem afterwards", () =>
    followDockerPages(lab, (docker) => rebootDockerHost(lab.cluster, docker)))
})
