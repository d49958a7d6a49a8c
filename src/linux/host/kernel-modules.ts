/** Names the packages in which distributions ship kernel modules, for the hints of error messages. */
import { release } from "node:os"

/** Matches the modules that RHEL 10 has moved out of the packages of its cloud images. */
const RHEL_EXTRA = /^(xt_|ip6?_tables$|ip6?table_|nft_compat$|br_netfilter$|sch_netem$)/

/**
 * Returns a hint that names the packages with these modules. It names the running kernel's packages, because a newer
 * kernel's modules load only after the next boot.
 */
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
