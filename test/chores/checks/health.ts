/** Every running node reports the health that the model expects. */
import { hasQuorum, healthOf, isRunning, named } from "../model.ts"
import type { Check } from "./check.ts"

export const health: Check = (site, model) =>
  model.hosts.filter(isRunning).flatMap((host) => {
    const expected = healthOf(model, host)
    const { health: found, problems } = site.node(host.name).status()
    if (expected === null || found === expected) return []
    const reasons = problems.map(({ code, message }) => `${code}: ${message}`).join("; ")
    return [{ kind: `health is not ${expected}`, text: `${host.name} is ${found} (${reasons})` }]
  })

/** With a majority of the servers, all nodes agree on a leader that runs. Without one, they know of none. */
export const leader: Check = (site, model) => {
  const running = model.hosts.filter(isRunning)
  const leaders = [...new Set(running.map(({ name }) => site.node(name).status().cluster.leader))]
  const isRight = (name: string | null) => (hasQuorum(model) ? named(running, name)?.role === "server" : name === null)
  if (leaders.length <= 1 && leaders.every(isRight)) return []
  return [{ kind: "leader", text: `the nodes name as leader: ${leaders.map(String).join(", ")}` }]
}
