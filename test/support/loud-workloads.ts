/** Workloads that write more output than a small /run holds. */
import { statfsSync } from "node:fs"
import type { TestNode } from "./cluster.ts"
import { until } from "./wait.ts"

/** Each writes 9 MB. Six of them would fill the /run of a Debian host with 512 MB. */
export const LOUD_NAMES = [1, 2, 3, 4, 5, 6].map((n) => `loud${n}`)
export const SMALL_RUN = "mount -o remount,size=48m /run"
/** systemd refuses to reload with less free space in /run. */
export const ROOM_BYTES = 16_777_216

/** Starts the workloads, which wait for `writeLoudly`. */
export function startLoud(node: TestNode, options: string): void {
  node.machine.sh("rm -rf /run/loud; mkdir /run/loud")
  const script = `until [ -e /run/loud/go ]; do sleep 0.2; done
    yes GET /index.html 200 | head -n 450000; echo last; touch /run/loud/$0; exec sleep infinity`
  for (const name of LOUD_NAMES) node.ovl([...`run -d --name ${name} ${options} -- sh -c`.split(" "), script, name])
}

/** Resolves when all have written their output. It needs no daemon. */
export async function writeLoudly({ machine }: TestNode): Promise<void> {
  machine.run("touch /run/loud/go")
  const files = LOUD_NAMES.map((name) => `/run/loud/${name}`)
  await until(() => machine.try(["ls", ...files]).status === 0, "the loud workloads have written their output")
}

export function freeInRun({ machine }: TestNode): number {
  const { bavail, bsize } = statfsSync(machine.file("/run"))
  return bavail * bsize
}
