/** The packages in which distributions ship the kernel's modules, for hints. */
import { release } from "node:os"

/** RHEL 10 has moved these out of the packages of its cloud images. */
const RHEL_EXTRA = /^(xt_|ip6?_tables$|ip6?table_|nft_compat$|br_netfilter$|sch_netem$)/

/** Each package must be that of the running kernel: a newer one has modules that only the next boot can load. */
export function modulePackages(modules: readonly string[], kernelRelease = release()): string {
  const rhel = modules.some((name) => RHEL_EXTRA.test(name)) ? "kernel-modules-extra" : "kernel-modules-core"
  const raspi = kernelRelease.endsWith("-raspi") ? " or linux-modules-extra-raspi" : ""
  const packages = [
    "on Debian linux-image-$(uname -r)",
    `on Ubuntu linux-modules-$(uname -r)${raspi}`,
    `on RHEL ${rhel}-$(uname -r)`,
  ]
  return `install the package with ${modules.join(", ")}: ${packages.join(", ")}`
}
