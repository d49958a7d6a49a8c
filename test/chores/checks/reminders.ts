/** What `status` says about the last backup and about a downgrade. */
import { hasQuorum, isRunning, servers } from "../model.ts"
import { type Check, differences } from "./check.ts"

/** Every server has the time of the backup's file, whichever host saved it. */
export const lastBackup: Check = (site, model) => {
  const running = servers(model).filter(isRunning)
  if (model.backup === null || !hasQuorum(model)) return []
  return running.flatMap(({ name }) => {
    const { time } = site.node(name).json<{ time: string }>(`backup inspect ${site.file("backup")}`)
    return differences("last backup", name, [time], [site.node(name).status().lastBackup ?? "none"])
  })
}

/** Every server names each drained node as an obstacle to a downgrade. */
export const downgradeBlockers: Check = (site, model) => {
  const running = servers(model).filter(isRunning)
  if (model.drainedHosts.length === 0 || !hasQuorum(model)) return []
  const expected = model.drainedHosts.map((name) => `the drained node ${name}`)
  return running.flatMap(({ name }) => {
    const found = (site.node(name).status().downgradeBlockers ?? []).map(({ what }) => what)
    const drained = found.filter((what) => what.startsWith("the drained node"))
    return differences("downgrade", name, expected, drained)
  })
}
