/** The short form of `make parity`. */
import { expect } from "bun:test"
import { ovlCommand } from "../support/cluster.ts"
import { whyNoDocker } from "../support/docker-host.ts"
import { testUnless } from "../support/needs.ts"
import { Coverage } from "./coverage.ts"
import { readExceptions } from "./exceptions.ts"
import { describeFailure, saveFailure } from "./report.ts"
import { seededSteps } from "./seeded.ts"
import { walk } from "./walk.ts"

const TIMEOUT_MS = 600_000
/** The test fails if a change of the drawing leaves this seed without the kinds of steps and answers that it names. */
const SEED = 2
const STEPS = 20

testUnless(whyNoDocker())(
  "random commands of Docker and Compose do on ovl what they do on a bridge network",
  async () => {
    const coverage = new Coverage()
    const options = { program: ovlCommand(), exceptions: readExceptions(), coverage }
    const { steps, failure } = await walk(seededSteps(SEED, STEPS), options)
    if (failure !== null) {
      const saved = saveFailure(`seed-${SEED}`, { steps, failure })
      throw new Error(
        `${describeFailure({ steps, failure })}\nto shorten it: make parity ARGS='--replay ${saved}/steps'`,
      )
    }
    expect([...coverage.commands.keys()]).toEqual(
      expect.arrayContaining(["docker compose up", "recreate-as-portainer", "reboot"]),
    )
    expect([...coverage.equal.keys()]).toEqual(
      expect.arrayContaining(["name", "neighbour", "outside", "published", "ports"]),
    )
  },
  TIMEOUT_MS,
)
