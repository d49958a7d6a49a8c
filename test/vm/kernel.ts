/** Debian's kernel for virtual machines, downloaded by apt and unpacked, never installed. */
import { readdirSync } from "node:fs"
import { join } from "node:path"
import { run } from "../support/host.ts"
import { cachedDirectory } from "./cache.ts"

export interface GuestKernel {
  /** The unpacked package, with `boot` and `lib/modules`. */
  root: string
  /** As `uname -r` prints it. */
  release: string
  /** The file for QEMU's `-kernel`. */
  image: string
}

/** Mirrors delete superseded kernels, so old package lists may name one that is gone. */
const UNPACK = `cd "$0"
download() {
  package=$(apt-cache depends linux-image-cloud-amd64 | grep -om1 'linux-image-[0-9].*') && apt-get download "$package"
}
download || { apt-get update && download; }
dpkg-deb -x ./*.deb .
rm ./*.deb
[ -e lib ] || ln -s usr/lib lib
depmod -b . "$(ls lib/modules)"`

/** The first call downloads 27 MB. */
export function guestKernel(): GuestKernel {
  const root = cachedDirectory("kernel", (directory) => run(["sh", "-ec", UNPACK, directory]))
  const release = readdirSync(join(root, "lib/modules"))[0]!
  return { root, release, image: join(root, `boot/vmlinuz-${release}`) }
}

/** The files of these modules and of their dependencies, in the order of loading. Built-in modules have none. */
export function moduleFiles({ root, release }: GuestKernel, modules: readonly string[]): string[] {
  const steps = run(["modprobe", "-C", "/dev/null", "-d", root, "-S", release, "--show-depends", "-a", ...modules])
  return [...new Set([...steps.matchAll(/^insmod (.+?) *$/gm)].map(([, path]) => path!))]
}
