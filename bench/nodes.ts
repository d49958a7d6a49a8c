/** Cheap access to the nodes of a benchmark. */
import { readFileSync } from "node:fs"
import type { TestNode } from "../test/support/cluster.ts"
import { type Client, createClient } from "../src/client/client.ts"

/** USER_HZ of every Linux that Bun runs on (sysconf(3)). */
const MS_PER_TICK = 10

/** A client of the daemon's socket that runs outside of its machine. */
export function clientOf(node: TestNode): Client {
  return createClient({ socket: node.machine.file("/run/ovl/ovl.sock") })
}

/** Path of a workload's network namespace for this process. */
export function workloadNamespace(node: TestNode, name: string): string {
  return node.machine.file(`/run/netns/ovl-${name}`)
}

/** Processor time of a daemon since its start, all threads, in ms (proc_pid_stat(5)). */
export function processorMs(node: TestNode): number {
  const stat = readFileSync(`/proc/${node.daemon!.pid}/stat`, "utf8")
  const fields = stat.slice(stat.lastIndexOf(")") + 2).split(" ")
  return (Number(fields[11]) + Number(fields[12])) * MS_PER_TICK
}

/** A part of a process's memory in MiB: all resident pages, heap and stacks, or pages of files (proc_pid_status(5)). */
export function mebibytesOf(pid: number, field: "VmRSS" | "RssAnon" | "RssFile"): number {
  const status = readFileSync(`/proc/${pid}/status`, "utf8")
  return Number(new RegExp(`^${field}:\\s+(\\d+) kB`, "m").exec(status)?.[1]) / 1024
}

/** As `processorMs`, to the nanosecond, but only of the main thread (Documentation/scheduler/sched-stats.rst). */
export function mainThreadMs(pid: number): number {
  return Number.parseInt(readFileSync(`/proc/${pid}/schedstat`, "latin1"), 10) / 1e6
}
