/** A list of `make chores` in which the server and a client have the old release, and another client has this build. */
import { expectToPass } from "../../chores/expect-to-pass.ts"
import { OLD_RELEASE } from "../../chores/model.ts"
import { parseSteps } from "../../chores/step.ts"
import { releasedProgram } from "../../compat/released.ts"
import { isRoot, NOT_ROOT, testUnless } from "../../support/needs.ts"

const STEPS = parseSteps(`
  h1: install-${OLD_RELEASE}
  h3: install-${OLD_RELEASE}
  h1: found-unattended
  h2: join-unattended
  h1: ovl network create red --subnet=10.65.1.0/24
  h1: ovl network create gold --subnet=10.65.3.0/24
  h1: ovl run -d --name=w1 --network=red --alias=web --restart=always -- chores-service w1
  h2: ovl run -d --name=w2 --network=red --alias=web --restart=always -- chores-service w2
  h1: ovl service create s1 --network=red --select=web --check=none --port=70:7,70:7/udp --vip=10.65.1.191 --publish=9001:70,9001:70/udp
  h1: ovl name add red home.arpa --forward=198.18.9.2
  h1: attach-client red
  h2: set-egress gold --closed-egress
  h3: ovl join
  h1: route-by-node red --to=198.18.4.1/32 --node=h2
  h3: suggest-wider-rules h2
  h2: suggest-egress h3
  h3: suggest-egress h2
  h2: undo-mistake remove
  h3: use-consul red
  h2: ovl backup save
  h2: detach-client phone-h1
  h1: restore-backup
  h1: upgrade
  h1: restore-backup
  h3: ovl run -d --name=w4 --replace --stop-signal=ALRM --stop-timeout=20s --network=gold --restart=always -- chores-service w4 ALRM
  h3: ovl network rm gold --force
  h2: ovl network create gold --subnet=10.65.3.0/24
  h3: undo-mistake open
  h1: set-egress gold --closed-egress
  h3: make-secure gold
  h1: revert-disk
  h1: make-server h3
  h3: upgrade
`)

const release = isRoot ? releasedProgram(OLD_RELEASE) : { missing: NOT_ROOT }

testUnless("missing" in release ? release.missing : null)(
  "a service, a route, a zone, closed egress and a WireGuard client work beside the old release, and through its upgrade",
  () => expectToPass("mixed", STEPS),
  600_000,
)
