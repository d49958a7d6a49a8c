import { expect, test } from "bun:test"
import { simulate } from "../chore-table.ts"
import { parseSteps } from "../step.ts"
import { unansweredPorts } from "./budgets.ts"

/** The service on port 9001 has members on h1 and h2, and the one on port 9002 only on h2. */
const SERVICES = [
  "h1: ovl network create red --subnet=10.65.1.0/24",
  "h1: ovl run -d --name=w1 --network=red --alias=web --restart=always",
  "h2: ovl run -d --name=w2 --network=red --alias=web --restart=always",
  "h2: ovl run -d --name=w3 --network=red --alias=db --restart=always",
  "h1: ovl service create s1 --network=red --select=web --check=none --port=70:7 --vip=10.65.1.191 --publish=9001:70",
  "h1: ovl service create s2 --network=red --select=db --check=none --port=70:7 --vip=10.65.1.192 --publish=9002:70",
]
const JOINS = { client: ["h2: ovl join"], server: ["h2: ovl join --server", "h3: ovl join --server"] }

test.each<[keyof typeof JOINS, string, number[]]>([
  ["client", "h2: power-off", [9002]],
  ["client", "h2: reboot", [9002]],
  ["server", "h2: boot-without-disk", [9002]],
  ["client", "h1: make-server h2 --power-cut", [9002]],
  ["client", "h1: make-server h2", []],
  ["client", "h1: reboot", []],
  ["client", "h2: restart-daemon", []],
  ["client", "h2: ovl down", []],
])("with h2 as a %s, the ports that a node may call failing during `%s` are %j", (role, line, ports) => {
  const steps = parseSteps(["h1: ovl serve", ...JOINS[role], ...SERVICES, line].join("\n"))
  const { possible, model: after } = simulate(steps)
  expect(possible).toEqual(steps)
  const change = { before: simulate(steps.slice(0, -1)).model, after, step: steps.at(-1)! }
  expect([...new Set(unansweredPorts(change))]).toEqual(ports)
})
