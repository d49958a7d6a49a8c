/** `make test SUITE=containers`: a container starts directly after its network's creation, beside a busy core. */
import { afterAll, beforeAll, expect, setDefaultTimeout, test } from "bun:test"
import { join } from "node:path"
import { type DockerLab, startDockerLab } from "../../support/docker-lab.ts"
import { ROOT } from "../../support/environment.ts"
import { composeUp, createAndRun, failedRounds } from "../../support/first-command.ts"
import { describeAsRoot } from "../../support/needs.ts"

setDefaultTimeout(900_000)
const COMPOSE = join(ROOT, ".cache/conda-containers/bin/docker-compose")
/** Of each of the two commands. */
const ROUNDS = 100

describeAsRoot("the first command on a new network", () => {
  let lab: DockerLab
  beforeAll(async () => {
    lab = await startDockerLab()
    lab.two.node.machine.start(["sh", "-c", "while :; do :; done"])
  })
  afterAll(() => lab?.close())

  function failures(options: string, network: string): string[] {
    const commands = [createAndRun(options), composeUp(COMPOSE, lab.cluster.scratch, network)]
    const failed = commands.map((command) => failedRounds(lab.two, command, ROUNDS))
    console.log(`${network}: of ${ROUNDS} rounds each, ${failed[0]!.length} runs and ${failed[1]!.length} ups failed`)
    return failed.flat()
  }

  test("always starts its container with ovl's IPAM", () => {
    expect(failures("--ipam-driver ovl", "{driver: ovl, ipam: {driver: ovl}}")).toEqual([])
  })

  test("with Docker's IPAM, fails only where it meets the replacement", () => {
    const failed = failures("", "{driver: ovl}")
    expect(failed.filter((line) => !/not found|no such network|is being replaced/i.test(line))).toEqual([])
  })
})
