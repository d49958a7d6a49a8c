/** A list of `make chores` with WireGuard clients on a server and on a client node. */
import { expectToPass } from "../../chores/expect-to-pass.ts"
import { parseSteps } from "../../chores/step.ts"
import { NOT_ROOT, testUnless } from "../../support/needs.ts"

const STEPS = parseSteps(`
  h1: ovl serve
  h2: ovl join
  h1: ovl network create red --subnet=10.65.1.0/24
  h2: ovl run -d --name=w2 --network=red --restart=always -- chores-service w2
  h1: attach-client red
  h2: attach-client red
  h1: ovl backup save
  h2: attach-client red
  h2: reboot
  h2: detach-client phone-h1
  h1: restore-backup
  h1: reboot
  h2: damage-file wireguard-clients.json --how=empty
  h2: ovl down
  h2: start-daemon
  h1: detach-client phone-h2
  h1: restore-backup
  h1: ovl network rm red --force
`)

testUnless(NOT_ROOT)(
  "clients connect with their files through reboots, new keys and restores",
  () => expectToPass("clients", STEPS),
  600_000,
)
