import { expect, test } from "bun:test"
import { mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { FakeKernel } from "../kernel/fake/fake-kernel.ts"
import { cleanUpAfterLeave } from "./cleanup.ts"
import { requireEmptyDataDir } from "./restore/restore-backup.ts"

test("removes what killed processes left, and keeps the user's files", async () => {
  const dir = mkdtempSync(join(tmpdir(), "cleanup-"))
  const left = ["node.json.71.new", "wireguard.json.71.new", "capture-0123456789abcdef.sock"]
  for (const name of [...left, "node.json", "notes.71.new"]) writeFileSync(join(dir, name), "")
  await cleanUpAfterLeave({ runDir: dir, dataDir: dir, kernel: new FakeKernel(), warn: () => {} })
  const kept = readdirSync(dir)
  rmSync(dir, { recursive: true })
  expect(kept).toEqual(["notes.71.new"])
})

test("removes damaged copies with their originals, and keeps that of the marks of secure containers", async () => {
  const dir = mkdtempSync(join(tmpdir(), "cleanup-"))
  const copies = ["wireguard.json.damaged", "catalog.json.damaged.2", "docker.json.damaged", "workloads.damaged"]
  for (const name of [...copies, "secure-containers.json.damaged"]) writeFileSync(join(dir, name), "")
  mkdirSync(join(dir, "addresses.json.damaged/inside"), { recursive: true })
  expect(() => requireEmptyDataDir(dir)).not.toThrow()
  const warnings: string[] = []
  await cleanUpAfterLeave({ runDir: dir, dataDir: dir, kernel: new FakeKernel(), warn: (text) => warnings.push(text) })
  const kept = readdirSync(dir)
  rmSync(dir, { recursive: true })
  expect(kept).toEqual(["secure-containers.json.damaged"])
  expect(warnings).toEqual([expect.stringContaining("Docker may still have ovl's networks")])
})
