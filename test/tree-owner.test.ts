import { expect } from "bun:test"
import { chownSync, mkdtempSync, rmSync, statSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { giveToTreeOwner } from "../scripts/tree-owner.ts"
import { NOT_ROOT, testUnless } from "./support/needs.ts"

testUnless(NOT_ROOT)("files that root builds belong to the owner of the tree", () => {
  const root = mkdtempSync(join(tmpdir(), "ovl-owner-"))
  try {
    const file = join(root, "ovl")
    writeFileSync(file, "")
    chownSync(root, 12_345, 12_346)
    giveToTreeOwner(root, [file])
    expect([statSync(file).uid, statSync(file).gid]).toEqual([12_345, 12_346])
  } finally {
    rmSync(root, { recursive: true })
  }
})
