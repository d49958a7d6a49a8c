/** The commands that list. After every step the checks read the same from the API, which costs no process. */
import { type Chore, EXIT, type Situation } from "../chore.ts"
import { isReady, isRunning, members, workloadsOn } from "../model.ts"
import { healthOf } from "../paths.ts"
import { DEFAULT, tenantOf } from "../tenancy.ts"

function listing(command: string, items: (situation: Situation) => { name: string }[]): Chore {
  return {
    command: `ovl ${command} --json`,
    weight: 0.7,
    possible: ({ model, host }) => isReady(model, host),
    lists: (situation) => items(situation).flatMap(({ name }) => (tenantOf(name) === DEFAULT ? name : [])),
  }
}

const status: Chore = {
  command: "ovl status",
  weight: 2,
  possible: ({ host }) => isRunning(host),
  status: ({ model }) => (healthOf(model) === "ok" ? EXIT.done : EXIT.degraded),
}

export const LISTING_CHORES = [
  listing("network ls", ({ model }) => model.networks),
  listing("node ls", ({ model }) => members(model)),
  listing("ps", ({ model, host }) => workloadsOn(model, host).filter((each) => each.kind === "command")),
  status,
]
