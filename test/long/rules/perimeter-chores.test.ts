/** Lists of chores with closed egress and `--publish-from`. */
import { expectToPass } from "../../chores/expect-to-pass.ts"
import { parseSteps } from "../../chores/step.ts"
import { NOT_ROOT, testUnless } from "../../support/needs.ts"

const STEPS = parseSteps(`
  h1: ovl serve
  h2: ovl join
  h1: ovl network create red --subnet=10.65.1.0/24 --subnet=fd00:65:1::/64
  h1: ovl run -d --name=w1 --network=red --restart=always --publish=8001:7 --publish=8001:7/udp --publish-from=203.0.113.0/28 -- chores-service w1
  h2: ovl run -d --name=w2 --network=red --alias=db --restart=always --publish=8002:7 --publish=8002:7/udp --publish-from=198.51.100.0/24 -- chores-service w2
  h2: ovl service create s1 --network=red --select=db --check=none --port=70:7,70:7/udp --vip=10.65.1.191 --publish=9001:70,9001:70/udp
  h1: limit-sources s1 --publish-from=198.51.100.0/24
  h2: set-egress red --closed-egress
  h1: allow-egress red --from=w1 --to=203.0.113.1 --port=7/udp
  h1: allow-egress red --from=db --to=dns:*.chores.test
  h1: ovl backup save
  h2: stop-daemon --kill
  h2: start-daemon
  h2: reboot
  h1: reboot
  h2: nft flush ruleset
  h2: flush-while-stopped --kill
  h1: flush-while-stopped
  h1: apply-export
  h2: ovl restart w2
  h2: remove-rule red --from=db --to=dns:*.chores.test
  h1: allow-egress red --from=any --to=net:outside
  h1: limit-sources s1 --publish-from=203.0.113.0/28
  h1: set-egress red --open-egress
  h1: restore-backup
  h1: ovl network rm red --force
  h1: ovl network create red --subnet=10.65.1.0/24 --subnet=fd00:65:1::/64
  h1: set-egress red --closed-egress`)

const TAKEOVER = parseSteps(`
  h1: ovl serve
  h2: ovl join
  h1: ovl network create red --subnet=10.65.1.0/24
  h1: ovl network create gold --subnet=10.65.3.0/24
  h2: ovl run -d --name=w3 --network=red --restart=always -- chores-service w3
  h2: power-off
  h1: ovl endpoint rm w3
  h2: power-on
  h1: set-egress red --closed-egress
  h2: ovl network connect gold w3
  h1: set-egress red --open-egress
  h1: set-egress red --closed-egress
  h1: ovl network rm red --force`)

testUnless(NOT_ROOT)(
  "closed egress, its rules and the sources of ports hold over reboots, a flush, a restore and a lost network",
  () => expectToPass("perimeter", STEPS),
  600_000,
)

testUnless(NOT_ROOT)(
  "a workload whose endpoint was taken over has egress by another network only while the lost one is open",
  () => expectToPass("perimeter-takeover", TAKEOVER),
  600_000,
)
