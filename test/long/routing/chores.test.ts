/** A list of `make chores` with routes, and with Consul's API for workloads. */
import { expect } from "bun:test"
import { programsOf } from "../../chores/programs.ts"
import { describeFailure } from "../../chores/report.ts"
import { parseSteps } from "../../chores/step.ts"
import { walk } from "../../chores/walk.ts"
import { NOT_ROOT, testUnless } from "../../support/needs.ts"

const STEPS = parseSteps(`
  h1: ovl serve
  h2: ovl join
  h1: ovl network create red --subnet=10.65.1.0/24
  h1: ovl network create blue --subnet=10.65.2.0/24
  h1: ovl run -d --name=w1 --network=red --restart=always -- chores-service w1
  h2: ovl run -d --name=w2 --network=blue --restart=always --publish=8001:7 --publish=8001:7/udp -- chores-service w2
  h1: ovl route add red --to=198.18.1.0/24 --via=nobody
  h2: ovl route add blue --to=198.18.2.0/24 --via=nobody --from=w2
  h1: ovl name add red nas.lan --to=198.18.9.1
  h2: ovl name add blue *.apps.lan --to=198.18.9.2
  h2: ovl name add blue home.arpa --forward=198.18.9.1
  h2: ovl network connect red w2
  h2: attach-client red
  h2: use-route-and-client red --node=h1
  h1: detach-client phone-h2
  h1: apply-export
  h1: ovl backup save
  h2: reboot
  h2: stop-daemon
  h1: remove-route blue --to=198.18.2.0/24 --from=w2
  h1: ovl name rm blue *.apps.lan
  h1: ovl name add red *.apps.lan --to=198.18.9.1
  h2: start-daemon
  h1: restore-backup
  h1: use-route-and-client blue --node=h2
  h2: use-consul blue
  h2: ovl network disconnect red w2
  h1: ovl network rm blue --force
`)

testUnless(NOT_ROOT)(
  "routes and records follow their members through reboots, a missed removal and a restore",
  async () => {
    const { steps, failure } = await walk(STEPS, { programs: programsOf() })
    expect(failure && describeFailure({ steps, failure })).toBeNull()
    expect(steps).toHaveLength(STEPS.length)
  },
  600_000,
)
