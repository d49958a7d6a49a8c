/** The steps of `make chores` that concern tenants, as fixed lists. */
import { expect } from "bun:test"
import { OLD_RELEASE } from "../../chores/model.ts"
import { programsOf } from "../../chores/programs.ts"
import { describeFailure } from "../../chores/report.ts"
import { parseSteps, type Step } from "../../chores/step.ts"
import { walk } from "../../chores/walk.ts"
import { Watch } from "../../chores/watch/watch.ts"
import { releasedProgram } from "../../compat/released.ts"
import { isRoot, NOT_ROOT, notInstalled, testUnless } from "../../support/needs.ts"

const TIMEOUT_MS = 900_000
const LIFE = parseSteps(`
  h1: ovl serve
  h2: ovl join
  h1: ovl tenant create acme
  h2: ovl tenant create beta
  h3: join-limited --tenant=acme
  h3: ovl tenant create beta
  h1: ovl network create red@acme --subnet=10.65.1.0/24 --subnet=fd00:65:1::/64
  h1: ovl network create red@beta --subnet=10.65.1.0/24
  h2: create-token t1 --access=read --tenant=acme
  h2: create-token t2 --access=write --tenant=beta
  h2: ovl run -d --name=w1@acme --network=red@acme --restart=always -- chores-service w1@acme
  h2: ovl run -d --name=w1@beta --network=red@beta --restart=always --alias=db -- chores-service w1@beta
  h3: ovl run -d --name=w2@acme --network=red@acme --restart=always --alias=db -- chores-service w2@acme
  h1: ovl service create s1@acme --network=red@acme --select=db --check=none --port=70:7,70:7/udp --vip=10.65.1.191 --publish=9011:70,9011:70/udp
  h1: ovl service create s1@beta --network=red@beta --select=db --check=none --port=70:7,70:7/udp --vip=10.65.1.191 --publish=9021:70,9021:70/udp
  h3: reboot
  h2: restart-daemon --kill
  h1: ovl node update h3 --access=limited --tenant=acme --tenant=beta
  h3: ovl run -d --name=w2@beta --network=red@beta --restart=always -- chores-service w2@beta
  h1: ovl backup save
  h1: remove-token t1
  h1: restore-backup
  h1: ovl node update h2 --access=limited --tenant=acme
  h2: reboot
  h1: ovl node update h3 --access=admin
  h3: ovl tenant rm beta
  h3: ovl network rm red@beta --force
  h3: ovl tenant rm beta
  h3: restart-daemon
  h2: ovl leave`)
const UPGRADE = parseSteps(`
  h1: install-${OLD_RELEASE}
  h2: install-${OLD_RELEASE}
  h3: install-${OLD_RELEASE}
  h1: ovl serve
  h2: ovl join
  h1: ovl network create red --subnet=10.65.1.0/24
  h1: ovl run -d --name=w1 --network=red --restart=always -- chores-service w1
  h2: ovl run -d --name=w2 --network=red --restart=always -- chores-service w2
  h1: ovl tenant create acme
  h3: join-limited --tenant=acme
  h1: upgrade
  h1: ovl network create red@acme --subnet=10.65.1.0/24
  h2: ovl run -d --name=w2@acme --network=red@acme --restart=always -- chores-service w2@acme
  h3: ovl run -d --name=w1@acme --network=red@acme --restart=always -- chores-service w1@acme
  h1: ovl node update h2 --access=limited --tenant=acme
  h2: upgrade
  h2: reboot
  h1: ovl node rotate-key
  h3: upgrade
  h1: ovl node update h2 --access=admin
  h2: ovl run -d --name=w2 --network=red -- chores-service w2`)

const ENDED = parseSteps(`
  h1: ovl serve
  h2: ovl join
  h1: ovl tenant create acme
  h3: join-limited --tenant=acme
  h4: ovl join
  h1: ovl network create red@acme --subnet=10.65.1.0/24
  h2: ovl run -d --name=w1@acme --network=red@acme --restart=always -- chores-service w1@acme
  h3: ovl run -d --name=w2@acme --network=red@acme --restart=always -- chores-service w2@acme
  h2: create-token t1 --access=read --tenant=acme
  h4: power-off
  h2: ovl authority rotate
  h1: ovl node rm h4
  h1: ovl backup save
  h1: restore-backup
  h2: ovl authority rotate
  h2: create-token t1 --access=read --tenant=acme
  h3: stop-daemon
  h3: rotate-without
  h1: ovl backup save
  h1: restore-backup
  h2: ovl leave`)

const NARROWED = parseSteps(`
  h1: ovl serve
  h2: ovl join
  h1: ovl tenant create acme
  h1: ovl network create red@acme --subnet=10.65.1.0/24
  h1: ovl run -d --name=w1@acme --network=red@acme -- chores-service w1@acme
  h2: ovl run -d --name=w2@acme --network=red@acme -- chores-service w2@acme
  h1: ovl node update h2 --access=limited --tenant=acme`)

const release = isRoot ? releasedProgram(OLD_RELEASE) : null

async function expectToPass(plan: Step[], watch?: Watch): Promise<void> {
  const { steps, failure } = await walk(plan, { programs: programsOf(), watch })
  if (failure !== null) throw new Error(describeFailure({ steps, failure }))
  expect(steps).toEqual(plan)
}

testUnless(NOT_ROOT, notInstalled("curl"))(
  "two tenants with the same names hold over narrowing, widening, restarts, reboots and a restore",
  () => expectToPass(LIFE),
  TIMEOUT_MS,
)

testUnless(NOT_ROOT, release !== null && "missing" in release ? release.missing : null)(
  "nodes of the old release are limited and narrowed, and stay so after their upgrade",
  () => expectToPass(UPGRADE),
  TIMEOUT_MS,
)

testUnless(NOT_ROOT, notInstalled("curl"))(
  "removed nodes, ended tokens and replaced certificates stay refused over rotations and restores",
  () => expectToPass(ENDED),
  TIMEOUT_MS,
)

testUnless(NOT_ROOT)(
  "the first node that is narrowed keeps answering names, and keeps its tenant's open connections",
  () => expectToPass(NARROWED, new Watch()),
  TIMEOUT_MS,
)
