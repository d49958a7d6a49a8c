/** What happens to a machine over the years. `make soak` ends with these scenarios. */
import { strict as assert } from "node:assert"
import type { Guest } from "../guest.ts"
import type { Scenario } from "../scenario.ts"
import type { Site } from "../site.ts"
import { API, DAEMON_PID, everythingWorks, healthy, withoutLoss } from "./steps.ts"

const AUDIT_LOG = "/var/log/ovl-audit.log"
/** The blocks reserved for root too. */
const FILL_DISK = `for size in 256M 16M 1M 64K; do
  while fallocate -l $size /var/tmp/fill-$((n++)); do :; done
done
cat /dev/zero > /var/tmp/fill-rest || sync`

async function createSession(host: Guest, ttl: string): Promise<string> {
  return JSON.parse(await host.sh(`${API}/v1/session/create -X PUT -d '{"TTL":"${ttl}"}'`)).ID
}

/** Sessions must keep their own time, whatever the wall clock shows. */
async function jump(site: Site, host: Guest, by: string): Promise<void> {
  const { client } = site
  await healthy(site)
  const daemon = await host.sh(DAEMON_PID)
  const long = await createSession(client, "15m")
  const short = await createSession(client, "10s")
  await host.sh(`date -s '${by}'`)
  await client.until(`${API}/v1/session/info/${short} | grep -Fx '[]'`)
  await client.sh(`${API}/v1/session/renew/${long} -X PUT`)
  await client.sh("ovl run --network red -- ping -c1 -W20 web")
  assert.equal(await host.sh(DAEMON_PID), daemon)
}

export const clock: Scenario = {
  name: "clock",
  from: "cluster",
  checks: (site, { server, client } = site) => ({
    "the server jumps an hour ahead: no packet is lost, sessions end on time": () =>
      withoutLoss(site, () => jump(site, server, "+1 hour")),
    "the server jumps to an hour behind": () => withoutLoss(site, () => jump(site, server, "-2 hours")),
    "the client jumps an hour ahead": () => jump(site, client, "+1 hour"),
    "ovl doctor names the difference": async () => {
      assert.match(await client.sh("ovl doctor -v || true"), /clock.*(ahead|behind|differ)/i)
    },
    "the client jumps to an hour behind": () => jump(site, client, "-2 hours"),
    "it connects again after a restart": async () => {
      await client.sh("systemctl restart ovl")
      await everythingWorks(site)
    },
  }),
}

export const certificate: Scenario = {
  name: "certificate",
  from: "cluster",
  checks: (site, { client } = site) => ({
    "months before the certificates end, status warns and everything works": async () => {
      await site.onHosts((host) => host.sh("date -s '+7000 days'"))
      await everythingWorks(site)
      await site.onHosts((host) => host.sh(`${API}/api/v1/status | grep certificate_expiring`))
    },
    "after their end, status names the cause and no packet is lost": async () => {
      await site.onHosts((host) => host.sh("date -s '+301 days'"))
      await withoutLoss(site, () => client.sh("systemctl restart ovl"))
      assert.match(await client.sh("ovl status || true"), /certificates expired on/)
    },
    "if the clocks were wrong, correcting them is enough": async () => {
      await site.onHosts((host) => host.sh("date -s '-7301 days'"))
      await everythingWorks(site)
    },
  }),
}

export const fullDisk: Scenario = {
  name: "full-disk",
  from: "cluster",
  checks: (site, { server, client } = site) => ({
    "on a full client, a workload that cannot be recorded is refused and leaves nothing": async () => {
      await healthy(site)
      await client.sh(FILL_DISK)
      const refusal = await client.sh("! ovl run -d --network red --name late --restart always -- sleep 1d")
      assert.match(refusal, /(no space|disk is full).*\nhint: .*(free|space)/i)
      await server.until(`${API}/api/v1/endpoints/late | grep endpoint_not_found`)
    },
    "a full server refuses writes, and status says why": async () => {
      await server.sh(`${API}/v1/kv/before -X PUT -d kept; head -c 400000 /dev/zero > /run/value; ${FILL_DISK}`)
      await server.until(`${API}/v1/kv/large/$RANDOM-[1-10] -T /run/value | grep 'no space left'`)
      assert.match(await server.sh("ovl status || true"), /disk.*full/)
    },
    "both daemons restart on full disks; reads work and no packet is lost": () =>
      withoutLoss(site, async () => {
        await site.onHosts((host) => host.sh("systemctl restart ovl"))
        assert.equal(await client.until(`${API}/v1/kv/before?raw`), "kept")
      }),
    "with space again, everything works without a restart": async () => {
      await site.onHosts((host) => host.sh("rm /var/tmp/fill-*; sync"))
      await everythingWorks(site)
      await client.sh("ovl run -d --network red --name late --restart always -- sleep 1d")
    },
  }),
}

/** Makes a change, which is logged with `name`. */
function change(name: string): string {
  return `${API}/api/v1/networks --json '{"name":"${name}"}' > /dev/null`
}

async function rotate(host: Guest, mode: string): Promise<void> {
  await host.sh(
    `printf '${AUDIT_LOG} {\\nrotate 3\\n${mode}\\n}\\n' > rotation; chmod 644 rotation; logrotate -f rotation`,
  )
  const line = await host.sh(`${change(mode)}; grep -a 'network create' ${AUDIT_LOG}`)
  assert.equal(JSON.parse(line).object, mode)
}

export const logRotation: Scenario = {
  name: "log-rotation",
  from: "cluster",
  checks: ({ server }) => ({
    "the log continues after the journal is rotated and journald restarts": async () => {
      await server.sh(`echo 'audit-log: ${AUDIT_LOG}' >> /etc/ovl/config.yaml; systemctl restart ovl`)
      await server.sh(`journalctl --rotate; systemctl restart systemd-journald; ${change("rotated")}`)
      await server.until("journalctl -u ovl | grep object=rotated")
    },
    "the audit log continues after logrotate with copytruncate": () => rotate(server, "copytruncate"),
    "with create": () => rotate(server, "create"),
    "with nocreate": () => rotate(server, "nocreate"),
    "SIGHUP, as rotation scripts send it, does not end the daemon": async () => {
      const daemon = await server.sh(DAEMON_PID)
      assert.equal(await server.sh(`kill -HUP ${daemon}; ${change("signalled")}; ${DAEMON_PID}`), daemon)
    },
  }),
}
