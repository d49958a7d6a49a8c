/** Every running node reports the health that the model expects. */
import { hasQuorum, isRunning, named } from "../model.ts"
import { healthOf, PATH_WARNINGS, warningsOf } from "../paths.ts"
import type { Check } from "./check.ts"

export const health: Check = (site, model) =>
  model.hosts.filter(isRunning).flatMap((host) => {
    const expected = healthOf(model, host)
    const { health: found, problems } = site.node(host.name).status()
    if (expected === null || found === expected) return []
    const reasons = problems.map(({ code, message }) => `${code}: ${message}`).join("; ")
    return [{ kind: `health is not ${expected}`, text: `${host.name} is ${found} (${reasons})` }]
  })

/** A fault that is worked around has its warning, and a repaired one has none. */
export const warnings: Check = (site, model) =>
  model.hosts.filter(isRunning).flatMap((host) => {
    const expected = warningsOf(model, host)
    if (expected === null) return []
    const { problems } = site.node(host.name).status()
    const found = problems.filter(({ code }) => PATH_WARNINGS.includes(code))
    if (expected.length === 0 ? found.length === 0 : found.some(({ code }) => expected.includes(code))) return []
    const reasons = problems.map(({ code, message }) => `${code}: ${message}`).join("; ")
    return [{ kind: "path warning", text: `${host.name} must report ${expected.join(" or ") || "none"} (${reasons})` }]
  })

/** With a majority of the servers, all nodes agree on a leader that runs. Without one, they know of none. */
export const leader: Check = (site, model) => {
  const running = model.hosts.filter(isRunning)
  const leaders = [...new Set(running.map(({ name }) => site.node(name).status().cluster.leader))]
  const isRight = (name: string | null) => (hasQuorum(model) ? named(running, name)?.role === "server" : name === null)
  if (leaders.length <= 1 && leaders.every(isRight)) return []
  return [{ kind: "leader", text: `the nodes name as leader: ${leaders.map(String).join(", ")}` }]
}
