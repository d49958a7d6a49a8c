/** What `status` says about the last backup. */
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
