/**
 * Runs `ovl lab verify` on a broken lab. The shell script HARM runs on HOST after verify has read the desired state from
 * the daemons, UNDO before it reads from them again. In between the daemons are stopped (SIGSTOP), because a running daemon
 * would repair the damage at once. Runs inside the test machine; prints the result as JSON.
 *
 *   lab-broken.ts HOST HARM UNDO
 */
import { spawnSync } from "node:child_process"
import { daemonPid } from "../../src/lab/host/daemon.ts"
import { LabPaths } from "../../src/lab/paths.ts"
import { labVerify } from "../../src/lab/verify/verify.ts"
import { ovlCommand } from "../support/cluster.ts"

const [host = "", harm = "", undo = ""] = process.argv.slice(2)
const places = new LabPaths("red-green")
const pids = ["swarm-01", "swarm-02"].map((name) => {
  const pid = daemonPid(places, name)
  if (pid === null) throw new Error(`the daemon of ${name} does not run`)
  return pid
})

function signal(name: "SIGSTOP" | "SIGCONT"): void {
  for (const pid of pids) process.kill(pid, name)
}

function onHost(script: string): void {
  const [program = "", ...words] = [...ovlCommand(), "lab", "exec", host, "--", "sh", "-ec", script]
  const { status, stdout, stderr } = spawnSync(program, words, { encoding: "utf8" })
  if (status !== 0) throw new Error(`status ${status}: ${stdout}${stderr}`)
}

let isBroken = false

function putBack(): void {
  if (!isBroken) return
  isBroken = false
  onHost(undo)
}

try {
  const step = (stage: string) => {
    if (stage === "reachability and VXLAN") {
      signal("SIGSTOP")
      onHost(harm)
      isBroken = true
    }
    if (stage === "health and store") {
      putBack()
      signal("SIGCONT")
    }
  }
  const result = await labVerify(undefined, { step, checked: () => {}, waiting: () => {} })
  process.stdout.write(JSON.stringify(result))
} finally {
  putBack()
  signal("SIGCONT")
}
