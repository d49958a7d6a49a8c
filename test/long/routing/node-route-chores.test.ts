/** Routes by a node through the steps of the chores. */
import { expectToPass } from "../../chores/expect-to-pass.ts"
import { parseSteps } from "../../chores/step.ts"
import { NOT_ROOT, testUnless } from "../../support/needs.ts"

const STEPS = parseSteps(`
  h1: ovl serve
  h2: ovl join
  h3: ovl join
  h1: ovl network create red --subnet=10.65.1.0/24
  h1: ovl network create blue --subnet=10.65.2.0/24 --secure
  h3: ovl run -d --name=w1 --network=red --restart=always -- chores-service w1
  h3: ovl run -d --name=w2 --network=blue --restart=always -- chores-service w2
  h1: route-by-node red --to=198.18.4.1/32 --node=h1
  h3: route-by-node blue --to=198.18.4.1/32 --node=h2
  h1: ovl backup save
  h2: reboot
  h1: reboot
  h1: remove-route blue --to=198.18.4.1/32 --from=any
  h1: restore-backup
  h2: ovl leave
  h1: apply-export
  h2: ovl join
  h1: route-by-node blue --to=198.18.4.1/32 --node=h3
  h1: route-by-node blue --to=198.18.4.1/32 --node=h2
  h2: restart-daemon --kill
  h1: ovl network rm blue --force
`)

testUnless(NOT_ROOT)(
  "routes by a node carry packets after reboots, a restore and a new installation of the node",
  () => expectToPass("node-routes", STEPS),
  600_000,
)
