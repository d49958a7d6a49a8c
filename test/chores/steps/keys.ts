/** Writes and deletes keys. */
import { type Chore, EXIT, type Situation } from "../chore.ts"
import { hasQuorum, isRunning } from "../model.ts"

export const KEY_PREFIX = "app/"
const KEYS = ["a", "b", "c/d", "c/e"].map((key) => KEY_PREFIX + key)

const write = {
  possible: ({ host }: Situation) => isRunning(host),
  status: ({ model }: Situation) => (hasQuorum(model) ? EXIT.done : EXIT.unavailable),
}

const put: Chore = {
  ...write,
  command: "ovl kv put",
  weight: 4,
  draw: (random) => [random.pick(KEYS), `v${random.below(1_000)}`],
  apply({ model, operands: [key = "", value = ""] }) {
    model.keys[key] = value
  },
}

const remove: Chore = {
  ...write,
  command: "ovl kv del",
  weight: 1.5,
  draw: (random) => (random.happens(0.3) ? [`${KEY_PREFIX}c/`, "--recurse"] : [random.pick(KEYS)]),
  apply({ model, step, operands: [key = ""] }) {
    for (const each of Object.keys(model.keys))
      if (step.has("recurse") ? each.startsWith(key) : each === key) delete model.keys[each]
  },
}

export const KEY_CHORES = [put, remove]
