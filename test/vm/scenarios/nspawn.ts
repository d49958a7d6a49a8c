import { strict as assert } from "node:assert"
import type { Scenario } from "../scenario.ts"
import type { Site } from "../site.ts"
import { healthy } from "./steps.ts"

const ADDRESS = "10.65.10.77"

/**
 * Shares the host's programs, in a user namespace. nspawn's own veth pair would stay without a carrier, and delay the
 * next boot by two minutes (systemd-networkd-wait-online).
 */
const CREATE_MACHINE = `mkdir -p /var/lib/machines/box/{usr,etc} /etc/systemd/nspawn
cp /etc/os-release /var/lib/machines/box/etc
cat > /etc/systemd/nspawn/box.nspawn <<END
[Exec]
Boot=no
KillSignal=SIGKILL
Parameters=/usr/bin/sleep 1d
[Network]
Private=yes
VirtualEthernet=no
[Files]
BindReadOnly=/usr
END
ln -s usr/lib usr/lib64 /var/lib/machines/box
systemctl enable machines.target systemd-nspawn@box
systemctl start systemd-nspawn@box`

async function answersByName({ server }: Site): Promise<void> {
  await server.until(`ip netns exec ovl-web ping -c1 -W5 ${ADDRESS}`)
  assert.equal((await server.until("ovl exec web getent hosts box")).split(" ")[0], ADDRESS)
}

export const nspawn: Scenario = {
  name: "nspawn",
  from: "cluster",
  checks: (site, { client } = site) => ({
    "a container of systemd-nspawn is attached, and answers the other host by name": async () => {
      await healthy(site)
      await client.sh(CREATE_MACHINE)
      await client.sh(`ovl attach --network red --container box --ip ${ADDRESS}`)
      await answersByName(site)
    },
    "it has its address and name again after its restart": async () => {
      await client.sh("systemctl restart systemd-nspawn@box")
      await answersByName(site)
    },
    "and after a reboot of its host": async () => {
      await client.reboot()
      await answersByName(site)
    },
  }),
}
