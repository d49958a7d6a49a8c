import { expect, test } from "bun:test"
import { mkdirSync, mkdtempSync, renameSync, rmSync, symlinkSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { FileReplacements } from "./file-replacements.ts"
import { staysPending } from "../../../test/support/wait.ts"

test("reports the replacement of a link's target and of the link, and a directory that is missing", async () => {
  const root = mkdtempSync(join(tmpdir(), "ovl-replaced-"))
  const files = new FileReplacements([join(root, "etc/file")])
  try {
    mkdirSync(join(root, "etc"))
    symlinkSync("../run/target", join(root, "etc/file"))
    expect(files.whenReplaced(() => {})).toBe(false)
    mkdirSync(join(root, "run"))
    for (const path of ["run/target", "etc/file"]) {
      const woken = Promise.withResolvers<string>()
      expect(files.whenReplaced(() => woken.resolve(path))).toBe(true)
      writeFileSync(join(root, "new"), "")
      await staysPending(woken.promise, 20)
      renameSync(join(root, "new"), join(root, path))
      expect(await woken.promise).toBe(path)
    }
  } finally {
    files.close()
    rmSync(root, { recursive: true })
  }
})
