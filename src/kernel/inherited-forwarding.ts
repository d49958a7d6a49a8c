/**
 * Tells whether a new namespace has copied the host's forwarding sysctls. The files are opened in advance: on a host
 * with many namespaces, looking up a path below /proc/sys/net would be a noticeable part of starting a workload.
 */
import { closeSync, openSync } from "node:fs"
import { nullOnErrno } from "../linux/errno.ts"
import type { Family } from "../model/addresses/ip.ts"
import { FORWARDING_KEYS } from "../model/workloads/sysctls.ts"
import { FAMILIES } from "../packets/fields.ts"
import { readSysctlValue, sysctlPath } from "./sysctl.ts"

export class InheritedForwarding {
  readonly #descriptors = new Map<Family, number>()

  /**
   * Opens the forwarding sysctls of this thread's namespace, and closes those opened before. The descriptors do not
   * keep the namespace alive.
   */
  open(): void {
    this.close()
    for (const family of FAMILIES) {
      const fd = nullOnErrno(["ENOENT"], () => openSync(sysctlPath(FORWARDING_KEYS[family]), "r"))
      if (fd !== null) this.#descriptors.set(family, fd)
    }
  }

  families(): Family[] {
    return [...this.#descriptors].filter(([, fd]) => readSysctlValue(fd) === "1").map(([family]) => family)
  }

  close(): void {
    for (const fd of this.#descriptors.values()) closeSync(fd)
    this.#descriptors.clear()
  }
}
