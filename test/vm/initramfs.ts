/** An initramfs of busybox, some kernel modules and a script. */
import { copyFileSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { basename, join, resolve } from "node:path"
import { run } from "../support/host.ts"
import { type GuestKernel, moduleFiles } from "./kernel.ts"

export interface InitramfsContent {
  /** Names such as `virtio_pci` and `virtio_net`. */
  modules: readonly string[]
  /** Runs as process 1 in busybox's shell, with /proc, /sys and /dev mounted and the modules loaded. Must not return. */
  script: string
}

const PROLOGUE = `#!/bin/busybox sh
/bin/busybox --install -s /bin
export PATH=/bin
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev`

/** Writes the file for QEMU's `-initrd`. It is not compressed, which would cost an emulated processor more than it saves. */
export function writeInitramfs(path: string, kernel: GuestKernel, { modules, script }: InitramfsContent): void {
  const busybox = Bun.which("busybox")
  if (busybox === null) throw new Error("busybox is missing: install Debian's package busybox-static")
  const root = mkdtempSync(`${path}.part-`)
  try {
    for (const name of ["bin", "dev", "etc", "modules", "proc", "root", "sys"]) mkdirSync(join(root, name))
    copyFileSync(busybox, join(root, "bin/busybox"))
    const files = moduleFiles(kernel, modules)
    for (const file of files) copyFileSync(file, join(root, "modules", basename(file)))
    const loads = files.map((file) => `insmod /modules/${basename(file)}`)
    writeFileSync(join(root, "init"), `${[PROLOGUE, ...loads, script].join("\n")}\n`, { mode: 0o755 })
    run(["sh", "-ec", 'cd "$0"; find . | busybox cpio -o -H newc > "$1"', resolve(root), resolve(path)])
  } finally {
    rmSync(root, { recursive: true, force: true })
  }
}
