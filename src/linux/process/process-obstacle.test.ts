import { expect, test } from "bun:test"
import { mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { type Obstacle, obstacleOf } from "./process-obstacle.ts"

function followHint(obstacle: Obstacle | null): void {
  expect(Bun.spawnSync(["sh", "-c", obstacle?.hint.split("`")[1] ?? "false"]).exitCode).toBe(0)
}

test("a process at its limit of open files is named, and the hint raises the limit", async () => {
  await using child = Bun.spawn(["sh", "-c", "echo ready; read line"], { stdin: "pipe", stdout: "pipe" })
  await child.stdout.getReader().read()
  expect(obstacleOf(child.pid)).toBeNull()
  Bun.spawnSync(["prlimit", "--pid", String(child.pid), "--nofile=2:"])
  expect(obstacleOf(child.pid)?.state).toEndWith("open files, and its limit is 2")
  followHint(obstacleOf(child.pid))
  expect(obstacleOf(child.pid)).toBeNull()
})

test("a frozen cgroup above the process is named, and the hint thaws it", () => {
  const root = mkdtempSync(join(tmpdir(), "ovl-cgroup-"))
  try {
    writeFileSync(join(root, "cgroup.freeze"), "1\n")
    expect(obstacleOf(process.pid, root)?.state).toBe("is frozen with the cgroup /")
    followHint(obstacleOf(process.pid, root))
    expect(obstacleOf(process.pid, root)).toBeNull()
  } finally {
    rmSync(root, { recursive: true })
  }
})
