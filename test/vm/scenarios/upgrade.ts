/** From the released build to this one and back, by the commands of docs/operate/upgrade.md. */
import { strict as assert } from "node:assert"
import { version } from "../../../package.json"
import { pageCommand } from "../../support/page-commands.ts"
import type { Guest } from "../guest.ts"
import type { Scenario } from "../scenario.ts"
import type { Site } from "../site.ts"
import { API, apt, copyFile, DAEMON_PID, healthy, IN_MEDIA, installPackage, WEB, withoutLoss } from "./steps.ts"

const typed = (start: string) => pageCommand("docs/operate/upgrade.md", start)

const WRITER = `for ((n = 0; ; n++)); do ${API}/v1/kv/w/$n -X PUT && echo w/$n >> acknowledged; sleep 2; done`

async function untilNextWrite({ client }: Site): Promise<void> {
  const count = "wc -l < acknowledged"
  const before = await client.sh(count)
  await client.until(`[ $(${count}) -gt ${before} ] || { echo no write was acknowledged; false; }`)
}

/** Changes the version on `host` under traffic and writes, and checks which daemon runs afterwards. */
async function changeTo(wanted: "this" | "released", site: Site, host: Guest, change: () => Promise<unknown>) {
  await withoutLoss(site, async () => {
    await change()
    await healthy(site)
  })
  await untilNextWrite(site)
  const running = /^ovl_info.*version="(.*?)"/m.exec(await host.sh(`${API}/metrics`))![1]
  assert.equal(running === version ? "this" : "released", wanted)
}

export const upgrade: Scenario = {
  name: "upgrade",
  from: null,
  // In real time on a slow host, the released client loses its node lease while it starts a workload.
  slowdown: 4,
  checks: (site, { server, client } = site) => ({
    "the released build runs: the server from a package, the client by ovl install": async () => {
      await installPackage(server, "released")
      await server.sh(`systemctl enable --now ovl; ovl token create > token
        ovl network create red --subnet 10.65.10.0/24; ovl run -d --network red --name web --ip ${WEB}`)
      await copyFile("token", server, client)
      await client.sh(`${IN_MEDIA}/released; ./ovl install join ${server.address} --token-file ~/token`)
      await client.sh(`ovl run -d --network red --name app; touch acknowledged; (${WRITER}) > /dev/null 2>&1 &`)
    },
    "apt install upgrades the server, and no packet is lost": () =>
      changeTo("this", site, server, () => apt(server, "docs/operate/upgrade.md", "apt install ./")),
    "status and version --cluster name the older node": async () => {
      assert.match(await server.sh(typed("ovl status")), /different versions.*host-b/)
      assert.match(await server.sh(typed("ovl version --cluster")), /host-b/)
    },
    "apt takes the server back, and no packet is lost": () =>
      changeTo("released", site, server, () =>
        apt(server, "docs/operate/upgrade.md", "apt install --allow", "released"),
      ),
    "./ovl install upgrades the client, and no packet is lost": () =>
      changeTo("this", site, client, () => client.sh(`${IN_MEDIA}; ${typed("./ovl install")}`)),
    "the client changes to the package as its hint says, and no packet is lost": () =>
      changeTo("this", site, client, async () => {
        const command = typed("/usr/bin/ovl install")
        assert((await installPackage(client)).includes(`hint: ${command}`))
        assert.equal(await client.sh(`${command} &> /dev/null; readlink /proc/$(${DAEMON_PID})/exe`), "/usr/bin/ovl")
      }),
    "an upgrade of the server that stopped after unpacking is run again": () =>
      changeTo("this", site, server, async () => {
        await server.sh(`${IN_MEDIA}; dpkg --unpack ovl_*.deb`)
        await apt(server, "docs/operate/upgrade.md", "apt install ./")
      }),
    "every key that was acknowledged meanwhile is there": async () => {
      const acknowledged = new Set((await client.sh("cat acknowledged")).split("\n"))
      const stored = new Set(JSON.parse(await server.sh(`${API}/v1/kv/w/?keys`)))
      assert.deepEqual([...acknowledged.difference(stored)], [])
    },
  }),
}
