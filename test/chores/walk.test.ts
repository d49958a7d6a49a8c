/** The short form of `make chores`. */
import { expect } from "bun:test"
import { choresWithout } from "./chore-table.ts"
import { expectToPass } from "./expect-to-pass.ts"
import { OLD_RELEASE } from "./model.ts"
import { planSteps } from "./plan.ts"
import { parseSteps } from "./step.ts"
import { releasedProgram } from "../compat/released.ts"
import { isRoot, NOT_ROOT, testUnless } from "../support/needs.ts"

const SEED = 174
const STEPS = 27
/** These wait for a lease to expire, for probes or for handshakes. */
const SLOW_STEPS = [
  "change-host",
  "hand-over-route",
  "stall-member",
  "take-over",
  "endpoint rm",
  "block-",
  "-path",
  "move-hosts",
  "rotate",
  "reinstall-iptables",
]
/** So short a walk seldom reaches rules, routes, the registry and damaged files: they have lists of their own. */
const LISTED_STEPS = [
  "rule",
  "route add",
  "remove-route",
  "ovl name",
  "route-by-node",
  "use-edges",
  "attach-client",
  "detach-client",
  "use-consul",
  "-egress",
  "limit-sources",
  "network update",
  "apply-",
  "-instance",
  "update-check",
  "damage-file",
  "fill-disk",
  "undo-mistake",
  "recover-alone",
  "boot-without-disk",
  "revert-disk",
]
/** `make test SUITE=services` has a list of these. */
const SERVICE_STEPS = ["node drain", "choose-members"]
/** `make test SUITE=tenants` has a list of these. */
const TENANT_STEPS = ["tenant", "-token", "node update", "join-limited"]
const TIMEOUT_MS = 600_000

const release = isRoot ? releasedProgram(OLD_RELEASE) : null

const test = testUnless(NOT_ROOT, release !== null && "missing" in release ? release.missing : null)

test(
  `${STEPS} steps of seed ${SEED} agree with the model`,
  async () => {
    const plan = planSteps(
      SEED,
      STEPS,
      choresWithout(["docker", ...LISTED_STEPS, ...SLOW_STEPS, ...SERVICE_STEPS, ...TENANT_STEPS]),
    )
    // On a busy machine, several servers would hold elections that no step has caused: choose another seed.
    expect(plan.filter((step) => step.has("server"))).toEqual([])
    await expectToPass(`seed-${SEED}`, plan)
  },
  TIMEOUT_MS,
)

test(
  "rules and a registration hold over a stopped daemon, a reboot, a file, a reverted disk and a restore",
  () =>
    expectToPass(
      "rules",
      parseSteps(`
      h1: ovl serve
      h2: ovl join
      h1: ovl network create red --subnet=10.65.1.0/24 --subnet=fd00:65:1::/64
      h1: ovl run -d --name=w1 --network=red --alias=db --restart=always -- chores-service w1
      h2: ovl run -d --name=w2 --network=red --restart=always -- chores-service w2
      h2: ovl service create s1 --network=red --select=db --check=none --port=70:7,70:7/udp --vip=10.65.1.191
      h2: ovl network update red --closed
      h2: ovl rule add red --from=w2 --to=s1 --port=70/udp
      h2: register-instance reg-a
      h1: ovl backup save
      h2: update-check reg-a passing
      h1: apply-rule red --from=10.65.1.0/24 --to=w2
      h1: stop-daemon --kill
      h1: start-daemon
      h2: reboot
      h1: apply-export
      h1: apply-export --adopt
      h2: undo-mistake remove
      h2: remove-rule red --from=w2 --to=s1 --port=70/udp
      h1: revert-disk
      h1: restore-backup`),
    ),
  TIMEOUT_MS,
)
