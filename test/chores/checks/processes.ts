/** The commands that run are those of the model: started no more often, with their limits, and ended by SIGTERM. */
import { pidsLimitOf } from "../control-groups.ts"
import { type Host, isRemoved, liveWorkloads, type Model, named } from "../model.ts"
import type { Site } from "../site.ts"
import { type Check, differences, type Problem } from "./check.ts"

export const terminations: Check = (site, model) =>
  model.last.terminated
    .filter(({ host, name }) => site.journal(host, name).at(-1) !== "terminated")
    .map(({ host, name }) => ({
      kind: "no clean end",
      text: `${name} on ${host} had not handled SIGTERM when the command returned`,
      isFinal: true,
    }))

export const processes: Check = (site, model) =>
  model.hosts
    .filter((host) => site.isPowered(host.name) && !isRemoved(host))
    .flatMap((host) => [...commandsOf(site, model, host), ...startsOf(site, host)])

function commandsOf(site: Site, model: Model, { name: host }: Host): Problem[] {
  const line = (name: string, limit: number | null) => (site.hasLimits && limit ? `${name} limited to ${limit}` : name)
  const expected = liveWorkloads(model).filter((each) => each.host === host && each.kind === "command")
  const { machine } = site.node(host)
  return differences(
    "commands",
    host,
    expected.map(({ name, pidsLimit }) => line(name, pidsLimit)),
    [...site.services(host)]
      .filter(([name]) => !named(model.workloads, name)?.mayRun)
      .map(([name, pid]) => line(name, pidsLimitOf(machine, pid))),
  )
}

function startsOf(site: Site, host: Host): Problem[] {
  return Object.entries(host.starts).flatMap(([name, expected]) => {
    const found = site.journal(host.name, name).filter((entry) => entry === "started").length
    return expected === null || found === expected
      ? []
      : [{ kind: "starts", text: `${name} on ${host.name}: ${found}, not ${expected}` }]
  })
}
