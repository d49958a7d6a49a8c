import { expect, test } from "bun:test"
import { simulate } from "../chore-table.ts"
import { parseSteps } from "../step.ts"
import { unansweredPorts } from "./budgets.ts"

/** The service on port 9001 has members on h1 and h2, and the one on port 9002 only on h2. */
const CLUSTER = [
  "h1: ovl serve",
  "h2: ovl join --server",
  "h3: ovl join --server",
  "h1: ovl network create red --subnet=10.65.1.0/24",
  "h1: ovl run -d --name=w1 --network=red --alias=web --restart=always",
  "h2: ovl run -d --name=w2 --network=red --alias=web --restart=always",
  "h2: ovl run -d --name=w3 --network=red --alias=db --restart=always",
  "h1: ovl service create s1 --network=red --select=web --check=none --port=70:7 --vip=10.65.1.191 --publish=9001:70",
  "h1: ovl service create s2 --network=red --select=db --check=none --port=70:7 --vip=10.65.1.192 --publish=9002:70",
]

test.each([
  ["h2: power-off", [9002]],
  ["h2: reboot", [9002]],
  ["h2: boot-without-disk", [9002]],
  ["h1: reboot", []],
  ["h2: restart-daemon", []],
  ["h2: ovl down", []],
])("the ports that no member can answer during `%s` are %j", (line, ports) => {
  const steps = parseSteps([...CLUSTER, line].join("\n"))
  const { possible, model: after } = simulate(steps)
  expect(possible).toEqual(steps)
  const change = { before: simulate(steps.slice(0, -1)).model, after, step: steps.at(-1)! }
  expect([...new Set(unansweredPorts(change))]).toEqual(ports)
})
