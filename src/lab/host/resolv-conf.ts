/** Gives a lab host name servers of its own, so that a VPN client there does not change the machine's. */
import { existsSync, mkdirSync, readlinkSync, writeFileSync } from "node:fs"
import { dirname, resolve } from "node:path"
import { tryOr } from "../../base/errors.ts"
import { mount, MS_BIND } from "../../linux/files/mounts.ts"
import type { LabPaths } from "../paths.ts"
import { withHost } from "./enter.ts"

const RESOLV_CONF = "/etc/resolv.conf"
const OWN_FILE = "/run/resolv.conf"

/** Mounts an empty file over the host's /etc/resolv.conf. Nothing is mounted if the machine lacks that file. */
export function ensureOwnResolvConf(paths: LabPaths, host: string): void {
  withHost(paths, host, ["mnt"], () => {
    if (existsSync(OWN_FILE)) return
    writeFileSync(OWN_FILE, "")
    // systemd-resolved makes /etc/resolv.conf a symlink into /run, so its target must be created in the host's /run.
    const target = tryOr(RESOLV_CONF, () => resolve(dirname(RESOLV_CONF), readlinkSync(RESOLV_CONF)))
    if (target.startsWith("/run/")) {
      mkdirSync(dirname(target), { recursive: true })
      writeFileSync(target, "")
    }
    if (existsSync(RESOLV_CONF)) mount(OWN_FILE, RESOLV_CONF, "", MS_BIND)
  })
}
