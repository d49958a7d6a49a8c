import { strict as assert } from "node:assert"
import type { Scenario } from "../scenario.ts"
import { API, APP, everythingWorks, healthy, noFailedUnit } from "./steps.ts"

const WEB_SETTINGS = `cd /proc/$(pgrep -ox busybox)
stat -c %U .; readlink cwd; grep -z ^COLOUR= environ | tr '\\0' '\\n'
cd /sys/fs/cgroup$(cut -d: -f3 cgroup); cat memory.max cpu.max pids.max`

export const reboot: Scenario = {
  name: "reboot",
  from: "cluster",
  checks: (site, { server, client } = site) => ({
    "the server reboots, and everything works again": async () => {
      await server.untilStarted("once", "--network red")
      await server.reboot()
      await everythingWorks(site)
    },
    "its workload has its user, directory, environment and limits (cgroup v2)": async () => {
      const expected = ["www-data", "/etc", "COLOUR=red", "268435456", "150000 100000", "50"]
      assert.deepEqual((await server.sh(WEB_SETTINGS)).split("\n"), expected)
    },
    "a workload without a policy is released, with one event": async () => {
      await server.until(`${API}/api/v1/endpoints/once | grep endpoint_not_found`)
      const events = await server.sh(`${API}/api/v1/events?follow=false'&'since=2000-01-01T00:00:00Z`)
      assert.equal(events.match(/^data:.*endpoint_gone.*/gm)?.length, 1, events)
    },
    "both shut down; the client's workload is back before the server": async () => {
      await site.onHosts((host) => host.shutDown())
      await client.boot()
      await client.until(`ip -n ovl-app address | grep ${APP}/24; pgrep -f '^sleep infinity'`)
    },
    "the server follows, and everything works again": async () => {
      await server.boot()
      await everythingWorks(site)
      await site.onHosts(noFailedUnit)
    },
  }),
}

export const powerCut: Scenario = {
  name: "power-cut",
  from: "cluster",
  checks: (site, { server, client } = site) => ({
    "both lose power directly after changes, and everything works again": async () => {
      await healthy(site)
      await client.sh(`ovl run -d --network red --name late --restart always -- sleep 1d
        ${API}/v1/kv/cut/[1-50] -X PUT -d acknowledged`)
      await site.onHosts((host) => host.cutPower())
      await site.onHosts((host) => host.boot())
      await everythingWorks(site)
      await site.onHosts(noFailedUnit)
    },
    "every acknowledged key is there": async () => {
      assert.equal(await server.sh(`${API}/v1/kv/cut/[1-50]?raw`), "acknowledged".repeat(50))
    },
    "the workload that started last is back": async () => {
      await client.until("pgrep -f '^sleep 1d'")
      await server.until("ovl exec web busybox nslookup -type=a late")
    },
  }),
}
