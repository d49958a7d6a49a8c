/** A directory tree that becomes a package: file by file, with fixed modes and time stamps. */
import {
  chmodSync,
  constants,
  copyFileSync,
  lutimesSync,
  mkdirSync,
  mkdtempSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs"
import { tmpdir } from "node:os"
import { dirname, join } from "node:path"

export class Staging {
  /** Next to the output, because /tmp may be small. */
  readonly root: string
  readonly #epoch: number

  constructor(epoch: number, parent = tmpdir()) {
    this.root = mkdtempSync(join(parent, ".staging-"))
    chmodSync(this.root, 0o755)
    this.#epoch = epoch
  }

  write(path: string, content: string | Uint8Array, mode = 0o644): void {
    const fullPath = this.#preparePath(path)
    writeFileSync(fullPath, content)
    chmodSync(fullPath, mode)
  }

  copyProgram(path: string, from: string): void {
    const fullPath = this.#preparePath(path)
    copyFileSync(from, fullPath, constants.COPYFILE_FICLONE)
    chmodSync(fullPath, 0o755)
  }

  /** Returns the size of the files, each rounded up. Directories are left out, as their sizes depend on the file system. */
  kilobytes(): number {
    const files = [...new Bun.Glob("**").scanSync({ cwd: this.root, dot: true, absolute: true })]
    return files.reduce((sum, path) => sum + Math.ceil(statSync(path).size / 1024), 0)
  }

  /** Call it last: writing into a directory changes its time. */
  setTimes(): void {
    const entries = [...new Bun.Glob("**").scanSync({ cwd: this.root, dot: true, onlyFiles: false })]
    for (const path of [...entries.sort().toReversed(), "."])
      lutimesSync(join(this.root, path), this.#epoch, this.#epoch)
  }

  remove(): void {
    rmSync(this.root, { recursive: true, force: true })
  }

  #preparePath(path: string): string {
    const fullPath = join(this.root, path)
    mkdirSync(dirname(fullPath), { recursive: true, mode: 0o755 })
    return fullPath
  }
}
