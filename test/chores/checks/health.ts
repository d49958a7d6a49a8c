/** Every running node reports the health that the model expects. */
import { obstacleTo } from "../life-cycle.ts"
import { hasQuorum, isRunning, named, workloadsOn } from "../model.ts"
import { healthOf, PATH_WARNINGS, warningsOf } from "../paths.ts"
import { bareName, nameIn } from "../tenancy.ts"
import { type Check, differences } from "./check.ts"

export const health: Check = (site, model) =>
  model.hosts.filter(isRunning).flatMap((host) => {
    const expected = healthOf(model)
    const { health: found, problems } = site.node(host.name).status()
    if (found === expected) return []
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

const OBSTACLES = [
  ["gone", /(?<!stopped )workload (\S+) waits for network (\S+), which no longer exists/],
  ["not secure", /workload (\S+) stays disconnected from network (\S+), which is no longer secure/],
  ["not closed", /workload (\S+) stays disconnected from network (\S+), which is no longer closed/],
  ["open to the outside", /workload (\S+) stays disconnected from network (\S+), whose egress is no longer closed/],
  ["not internal", /workload (\S+) stays disconnected from network (\S+), which is no longer internal/],
] as const

/** A node names each command that has not ended and lacks a network, with the reason. */
export const lostNetworks: Check = (site, model) =>
  model.hosts.flatMap((host) => {
    if (!isRunning(host)) return []
    const commands = workloadsOn(model, host).filter(({ kind, state }) => kind === "command" && state !== "exited")
    const expected = commands.flatMap(({ name, links }) =>
      links.flatMap((link) => {
        const obstacle = link.hasEndpoint ? null : obstacleTo(model, link)
        return obstacle ? `${name}: ${bareName(link.network.name)} is ${obstacle}` : []
      }),
    )
    const { problems } = site.node(host.name).status()
    const found = problems.flatMap(({ message, tenant }) =>
      OBSTACLES.flatMap(([obstacle, pattern]) => {
        const [, name = "", network] = pattern.exec(message) ?? []
        return named(commands, nameIn(tenant, name)) ? `${nameIn(tenant, name)}: ${network} is ${obstacle}` : []
      }),
    )
    return differences("lost networks", host.name, expected, found)
  })

/** With a majority of the servers, all nodes agree on a leader that runs. Without one, they know of none. */
export const leader: Check = (site, model) => {
  const running = model.hosts.filter(isRunning)
  const leaders = [...new Set(running.map(({ name }) => site.node(name).status().cluster.leader))]
  const isRight = (name: string | null) => (hasQuorum(model) ? named(running, name)?.role === "server" : name === null)
  if (leaders.length <= 1 && leaders.every(isRight)) return []
  return [{ kind: "leader", text: `the nodes name as leader: ${leaders.map(String).join(", ")}` }]
}
