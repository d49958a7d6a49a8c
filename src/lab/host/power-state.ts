/** Tells which hosts of a lab are powered off. Such a host has no namespaces, and a file marks it. */
import { existsSync, readdirSync } from "node:fs"
import { OvlError, tryOr } from "../../base/errors.ts"
import type { LabPaths } from "../paths.ts"

/** Returns the hosts that were powered off, and whose workloads have not been started since. */
export function hostsAwaitingBoot(paths: LabPaths): string[] {
  return tryOr([], () => readdirSync(paths.poweredOffDir))
}

export function poweredOffHosts(paths: LabPaths): string[] {
  return hostsAwaitingBoot(paths).filter((host) => !existsSync(paths.namespaceFile(host, "net")))
}

/** Throws lab_host_off if the host is powered off. */
export function requirePower(paths: LabPaths, host: string): void {
  if (!poweredOffHosts(paths).includes(host)) return
  throw new OvlError("lab_host_off", `host ${host} of lab ${paths.lab} is powered off`, {
    hint: `\`ovl lab power on --name ${paths.lab} ${host}\` starts it`,
  })
}
