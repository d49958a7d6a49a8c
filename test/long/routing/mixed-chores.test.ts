/** A list of `make chores` in which the server, and later a client, has the old release. */
import { expectToPass } from "../../chores/expect-to-pass.ts"
import { OLD_RELEASE } from "../../chores/model.ts"
import { parseSteps } from "../../chores/step.ts"
import { releasedProgram } from "../../compat/released.ts"
import { isRoot, NOT_ROOT, testUnless } from "../../support/needs.ts"

const STEPS = parseSteps(`
  h1: install-${OLD_RELEASE}
  h3: install-${OLD_RELEASE}
  h1: ovl serve
  h2: ovl join
  h1: ovl network create red --subnet=10.65.1.0/24
  h1: ovl network create gold --subnet=10.65.3.0/24 --secure
  h1: ovl run -d --name=w1 --network=red --alias=web --restart=always -- chores-service w1
  h2: ovl run -d --name=w2 --network=red --alias=web --restart=always -- chores-service w2
  h1: ovl service create s1 --network=red --select=web --check=none --port=70:7,70:7/udp --vip=10.65.1.191 --publish=9001:70,9001:70/udp
  h1: route-by-node red --to=198.18.4.1/32 --node=h2
  h1: attach-client red
  h2: detach-client phone-h1
  h2: try-new-features s1
  h2: suggest-wider-rules h1
  h2: ovl backup save
  h1: restore-backup
  h1: attach-client red
  h2: ovl backup save
  h1: ovl run -d --name=w3 --network=gold --restart=always -- chores-service w3
  h2: ovl network rm gold --force
  h2: ovl network create gold --subnet=10.65.3.0/24 --secure
  h1: upgrade
  h1: ovl network update gold --closed
  h1: restore-backup
  h1: attach-client red
  h1: suggest-egress h2
  h1: ovl name add red home.arpa --forward=198.18.9.2
  h3: ovl join
  h1: ovl name rm red home.arpa
  h3: ovl join
  h2: try-new-features s1
  h2: set-egress red --open-egress
  h2: undo-mistake open
  h1: revert-disk
`)

const release = isRoot ? releasedProgram(OLD_RELEASE) : { missing: NOT_ROOT }

testUnless("missing" in release ? release.missing : null)(
  "a service, a route and a WireGuard client work beside the old release, and new features wait for its upgrade",
  () => expectToPass("mixed", STEPS),
  600_000,
)
