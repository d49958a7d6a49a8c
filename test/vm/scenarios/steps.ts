/** Steps that several scenarios share. Polling uses curl and ip, which start much faster under emulation than ovl. */
import { strict as assert } from "node:assert"
import { pageCommand } from "../../support/page-commands.ts"
import type { Guest } from "../guest.ts"
import type { Site } from "../site.ts"

/** Addresses of the workloads `web` on the server and `app` on the client. */
export const WEB = "10.65.10.2"
export const APP = "10.65.10.6"
/** Followed by a path. */
export const API = "curl -sS --fail-with-body -m 60 --unix-socket /run/ovl/ovl.sock http://localhost"
export const IN_MEDIA = "mountpoint -q /media || mount -r /dev/vdb /media; cd /media"
export const DAEMON_PID = "systemctl show --value -p MainPID ovl"

/** Runs a page's command of apt among the packages, and confirms its question. */
export function apt(host: Guest, page: string, start: string, folder = "."): Promise<string> {
  return host.sh(`${IN_MEDIA}/${folder}; ${pageCommand(page, start)} --yes`)
}

export function installPackage(host: Guest, folder = "."): Promise<string> {
  return apt(host, "docs/start/install.md", "apt install", folder)
}

/** Copies a small file of root's home directory. */
export async function copyFile(name: string, from: Guest, to: Guest): Promise<void> {
  await to.sh(`umask 077; base64 -d <<< ${await from.sh(`base64 -w0 ${name}`)} > ${name}`)
}

export async function healthy(site: Site): Promise<void> {
  await site.onHosts((host) =>
    host.until(`${API}/api/v1/status | tee /dev/stderr | grep -v node_failed | grep -q '"health":"ok"'`),
  )
}

/** Overlay with full-size frames, names, egress and the published port, in the state `cluster`. */
export async function everythingWorks(site: Site): Promise<void> {
  await healthy(site)
  await site.client.until(`ip netns exec ovl-app ping -c1 -W5 -Mdo -s1422 ${WEB}`)
  assert.equal(await site.router.until(`curl -fsS -m 20 ${site.server.address}:8080/hostname`), "web")
  const fetched = await site.client.until(
    "command ovl exec app curl -fsS -m 30 web:8000/hostname outside.example/hostname",
  )
  assert.equal(fetched, "web\nrouter")
}

/**
 * Pings from a workload of the client five times a second while `action` runs. Throws if a ping is lost.
 * `enter` is the command that enters the namespaces of its node, if that has its own.
 */
export async function withoutLoss(
  { client }: Site,
  action: () => Promise<unknown>,
  { from = "app", to = WEB, enter = "" } = {},
): Promise<void> {
  const pid = await client.sh(`${enter} ip netns exec ovl-${from} ping -i 0.2 ${to} > /run/pings 2>&1 & echo $!`)
  await client.until("grep -q ttl /run/pings")
  await action()
  // A further reply shows that the loss is not at the end, where no gap would show.
  await client.until(`[ $(grep -c ttl /run/pings) -gt ${await client.sh("grep -c ttl /run/pings")} ]`)
  const output = await client.sh(`kill ${pid}; cat /run/pings`)
  const answered = new Set([...output.matchAll(/icmp_seq=(\d+) ttl/g)].map(([, sequence]) => Number(sequence)))
  const sent = Math.max(...answered)
  const lost = Array.from({ length: sent }, (_, at) => at + 1).filter((sequence) => !answered.has(sequence))
  assert.ok(lost.length === 0, `${lost.length} of ${sent} pings were lost: ${lost.join(" ")}`)
}

export async function noFailedUnit(host: Guest): Promise<void> {
  assert.equal(await host.sh("systemctl --failed --no-legend"), "")
}
