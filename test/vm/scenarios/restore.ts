/** The only server loses its disk and comes back by the commands of docs/operate/backup.md. */
import { strict as assert } from "node:assert"
import { pageCommand } from "../../support/page-commands.ts"
import type { Scenario } from "../scenario.ts"
import { API, APP, copyFile, healthy, installPackage } from "./steps.ts"

const typed = (start: string) => pageCommand("docs/operate/backup.md", start)

export const restore: Scenario = {
  name: "restore",
  from: "cluster",
  checks: (site, { server, client } = site) => ({
    "the client saves a backup, and starts a workload after it": async () => {
      await healthy(site)
      await client.sh(`${API}/v1/kv/colour -X PUT -d red; ${typed("(umask 077")}; ${typed("ovl backup save")}`)
      await client.sh("ovl run -d --network red --name late")
    },
    "a new machine restores it, and becomes a service": async () => {
      await server.resume(site.directoryOf("booted"))
      await installPackage(server)
      for (const name of ["cluster.age", "passphrase"]) await copyFile(name, client, server)
      const pid = await server.sh(`exec ${typed("ovl serve --restore")} > output 2>&1 & echo $!`)
      await server.until("cat output; grep -q 'is ready' output")
      await server.sh(`kill ${pid}; tail --pid ${pid} -f /dev/null; ${typed("ovl install serve")}`)
    },
    "the client finds it, and the keys are back": async () => {
      await healthy(site)
      assert.equal(await client.sh(`${API}/v1/kv/colour?raw`), "red")
    },
    "a new workload reaches those from before and after the backup": async () => {
      await server.until(`${API}/api/v1/endpoints/late`)
      await server.sh(`ovl run --network red -- sh -ec 'ping -c1 -W20 ${APP}; ping -c1 -W20 late'`)
    },
  }),
}
