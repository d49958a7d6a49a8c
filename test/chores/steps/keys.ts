/** Writes and deletes keys, and tries writes that exceed a limit: "Input" in docs/reference/limits.md. */
import { type Chore, EXIT, type Situation } from "../chore.ts"
import { hasQuorum, isReady, isRunning } from "../model.ts"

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

const EXCESSES: Record<string, { json: string; answer: RegExp }> = {
  values: { json: `[${"1,".repeat(60_000)}1]`, answer: /more than 50000 values.*413$/s },
  levels: { json: "[".repeat(100) + "]".repeat(100), answer: /deeper than 64 levels.*400$/s },
}

const putTooMuch: Chore = {
  command: "put-too-much",
  weight: 1,
  draw: (random) => [random.pick(KEYS), random.pick(Object.keys(EXCESSES))],
  possible: ({ model, host }) => isReady(model, host) && !host.isOld && host.tenants === null,
  async perform(site, { host, operands: [key, excess = ""] }) {
    const { json, answer } = EXCESSES[excess]!
    const input = `[{"KV":{"Verb":"set","Key":"${key}","Value":"${btoa("too much")}"},"Padding":${json}}]`
    const curl = "curl -sS -X PUT --data-binary @- -w %{http_code} --unix-socket /run/ovl/ovl.sock localhost/v1/txn"
    const printed = site.node(host.name).machine.run(curl, { input })
    if (!answer.test(printed)) throw new Error(`a transaction with too many ${excess} is answered: ${printed}`)
  },
}

export const KEY_CHORES = [put, remove, putTooMuch]
