import { expect, test } from "bun:test"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { StateFiles } from "../../agent/host/state-file.ts"
import { silentLog } from "../../base/log.ts"
import { ManualClock } from "../../base/manual-clock.ts"
import { LabelOrigins } from "./label-origins.ts"

test("a container that is removed while its image is read is not recorded", async () => {
  const dataDir = mkdtempSync(join(tmpdir(), "ovl-origins-"))
  const origins = new LabelOrigins(new StateFiles(dataDir, new ManualClock(), silentLog))
  const learn = (Id: string) =>
    origins.learn({ imageLabels: async () => ({}) }, { Id, Image: "app", Config: { Labels: { role: "front" } } })
  const learned = Promise.all([learn("removed"), learn("kept")])
  origins.forget("removed")
  await learned
  origins.close()
  rmSync(dataDir, { recursive: true })
  expect(origins.containerIds).toEqual(["kept"])
})
