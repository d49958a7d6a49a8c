/** A lost majority that returns, and a boot without the data disk: docs/operate/servers.md. */
import { renameSync, rmSync } from "node:fs"
import { cutOff, problemOf, reconnect, recoverAlone } from "../../support/recovery.ts"
import { allVote, joinServer } from "../../support/servers.ts"
import { until } from "../../support/wait.ts"
import type { Chore, Situation } from "../chore.ts"
import { allRun, members, routesBy, STORE, servers } from "../model.ts"
import { powerOff, powerOn, restart } from "./hosts.ts"

const othersOf = ({ model, host }: Situation) => servers(model).filter((each) => each !== host)

function isCalm({ model, host }: Situation): boolean {
  return host.role === "server" && allRun(model) && model.fault === null && !STORE.isEtcd
}

/**
 * The server is cut off from the others and recovered. They meet it again and must stop, or with `--power-off` they lose power
 * before that. Then each joins again as the hint says, and keeps its workloads.
 */
const recover: Chore = {
  command: "recover-alone",
  weight: 3,
  draw: (random) => [random.happens(0.3) && "--power-off"],
  optional: ["power-off"],
  possible: (situation) =>
    isCalm(situation) &&
    othersOf(situation).length > 0 &&
    othersOf(situation).every(({ hasDocker, hasTakeover }) => !hasDocker && !hasTakeover),
  apply(situation) {
    const { model } = situation
    const former = othersOf(situation)
    const isFormer = (name: string) => former.some((each) => each.name === name)
    const chores = situation.step.has("power-off") ? [powerOff, powerOn] : [restart]
    for (const chore of chores) for (const host of former) chore.apply!({ ...situation, host })
    for (const { node } of former.flatMap((host) => routesBy(model, host))) node!.isRemoved = true
    model.drainedHosts = model.drainedHosts.filter((name) => !isFormer(name))
    model.registrations = model.registrations.filter(({ host }) => !isFormer(host))
    for (const { drained } of model.services)
      for (const { name, host } of model.workloads) if (isFormer(host) && name in drained) drained[name] = null
    model.membersChangedAt = model.now
  },
  isAsynchronous: true,
  async perform(site, situation) {
    const node = site.node(situation.host.name)
    const former = othersOf(situation).map(({ name }) => site.node(name))
    // A change of the last moment might be on the other servers only, and the recovery would lose it.
    const commit = Math.max(...former.map((each) => each.status().cluster.index))
    await until(() => node.status().cluster.index >= commit, `${node.name} has all changes`)
    cutOff(node, former)
    await recoverAlone(node)
    const losesPower = situation.step.has("power-off")
    if (losesPower) for (const { name } of former) await site.powerOff(name)
    reconnect(node)
    if (!losesPower) for (const each of former) await problemOf(each, "server_superseded")
    for (const each of former) {
      await (losesPower ? site.powerOn(each.name) : site.stopDaemon(each.name, "SIGTERM"))
      await joinServer(each, node)
    }
    await allVote([node, ...former])
  },
}

/** `ovl serve` founds a cluster in the empty directory, which must report the others' calls. The next boot has the disk. */
const bootWithoutDisk: Chore = {
  command: "boot-without-disk",
  weight: 3,
  possible: (situation) =>
    isCalm(situation) &&
    members(situation.model).length > 1 &&
    !situation.host.hasDocker &&
    powerOff.possible(situation),
  apply(situation) {
    powerOff.apply!(situation)
    powerOn.apply!(situation)
  },
  isAsynchronous: true,
  async perform(site, situation) {
    const { name } = situation.host
    const node = site.node(name)
    const disk = `${node.dataDir}.disk`
    await site.powerOff(name)
    renameSync(node.dataDir, disk)
    await site.powerOn(name)
    await node.serve()
    await problemOf(node, "other_cluster_calls")
    await site.powerOff(name)
    rmSync(node.dataDir, { recursive: true })
    renameSync(disk, node.dataDir)
    await powerOn.perform!(site, situation)
  },
}

export const RECOVERY_CHORES = [recover, bootWithoutDisk]
