/** The short form of `make chores`. */
import { expect } from "bun:test"
import { choresWithout } from "./chore-table.ts"
import { OLD_RELEASE } from "./model.ts"
import { planSteps } from "./plan.ts"
import { programsOf } from "./programs.ts"
import { describeFailure, saveFailure } from "./report.ts"
import { parseSteps, type Step } from "./step.ts"
import { walk } from "./walk.ts"
import { releasedProgram } from "../compat/released.ts"
import { whyNoDocker } from "../support/docker-host.ts"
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
  "use-edges",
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
const testWithDocker = testUnless(whyNoDocker())

async function expectToPass(name: string, plan: Step[]): Promise<void> {
  const { steps, failure } = await walk(plan, { programs: programsOf() })
  if (failure !== null) {
    const saved = saveFailure(name, { steps, failure })
    const shorten = `make chores ARGS='--replay ${saved}/steps'`
    throw new Error(`${describeFailure({ steps, failure })}\nsteps and logs: ${saved}\nto shorten them: ${shorten}`)
  }
  expect(steps).toHaveLength(plan.length)
}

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

test("a workload gets its networks back when they are as closed as they were, with its sysctl", () =>
  expectToPass(
    "awaited",
    parseSteps(`
      h1: ovl serve
      h1: ovl network create green --subnet=10.65.1.0/24
      h1: ovl network create gold --subnet=10.65.3.0/24
      h1: ovl network create blue --subnet=10.65.2.0/24
      h1: ovl run -d --name=w1 --network=green --network=gold --network=blue --restart=always --sysctl=net.ipv4.conf.eth0.tag=70 -- chores-service w1
      h1: ovl network rm green --force
      h1: reboot
      h1: restart-daemon
      h1: ovl network update gold --closed
      h1: ovl network rm gold --force
      h1: ovl network create gold --subnet=10.65.3.0/24
      h1: ovl network create green --subnet=10.65.1.0/24
      h1: ovl network update gold --closed`),
  ))

test("a workload has no egress while it lacks the network that closed it", () =>
  expectToPass(
    "withheld",
    parseSteps(`
      h1: ovl serve
      h1: ovl network create green --subnet=10.65.1.0/24
      h1: ovl network create gold --subnet=10.65.3.0/24
      h1: ovl run -d --name=w1 --network=green --network=gold --restart=always --publish=8001:7 --publish=8001:7/udp -- chores-service w1
      h1: set-egress gold --closed-egress
      h1: ovl network rm gold --force
      h1: reboot
      h1: ovl network disconnect gold w1`),
  ))

test("a workload comes back with its interface names, and without its ports if its network is internal now", () =>
  expectToPass(
    "replaced",
    parseSteps(`
      h1: ovl serve
      h1: ovl network create gold --subnet=10.65.3.0/24 --secure
      h1: ovl network create green --subnet=10.65.1.0/24 --internal
      h1: ovl run -d --name=w1 --network=gold --restart=always -- chores-service w1
      h1: ovl run -d --name=w2 --network=gold --restart=always --publish=8001:7 --publish=8001:7/udp -- chores-service w2
      h1: ovl network rm gold --force
      h1: ovl network connect green w1
      h1: ovl stop w1
      h1: ovl network create gold --subnet=10.65.3.0/24 --secure --internal
      h1: reboot`),
  ))

test("workloads that 0.2.0 has stopped start after the upgrade, with the addresses that they asked for", () =>
  expectToPass(
    "stopped-before-upgrade",
    parseSteps(`
      h1: install-0.2.0
      h1: ovl serve
      h1: ovl network create red --subnet=10.65.1.0/24 --subnet=fd00:65:1::/64
      h1: ovl network create green --subnet=10.65.4.0/24
      h1: ovl run -d --name=w1 --network=red -- chores-service w1
      h1: ovl run -d --name=w2 --network=green --ip=10.65.4.200 --restart=always -- chores-service w2
      h1: ovl stop w1
      h1: ovl stop w2
      h1: upgrade
      h1: ovl start w1`),
  ))

test("a node continues after the damage of a state file", () =>
  expectToPass(
    "damaged",
    parseSteps(`
      h1: ovl serve
      h2: ovl join
      h1: ovl network create gold --subnet=10.65.3.0/24 --secure
      h1: ovl run -d --name=w1 --network=gold --restart=always -- chores-service w1
      h2: ovl run -d --name=w2 --network=gold --restart=always -- chores-service w2
      h2: damage-file catalog.json --how=truncated
      h2: damage-file unreported.json --how=unreadable
      h1: damage-file secure-containers.json --how=reshaped
      h2: damage-file wireguard.json --how=zeroed
      h2: damage-file workloads/w2.json --how=directory
      h2: reboot`),
  ))

test(
  "a server's disk is filled by keys and by another program, alone and as one of three",
  () =>
    expectToPass(
      "full-disk",
      parseSteps(`
      h1: ovl serve
      h1: ovl network create red --subnet=10.65.1.0/24
      h1: ovl run -d --name=w1 --network=red --restart=always -- chores-service w1
      h1: fill-disk --keys
      h2: ovl join --server
      h3: ovl join --server
      h2: fill-disk --keys
      h1: fill-disk`),
    ),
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

testWithDocker(
  "a container keeps its address over a stop, a prune, a start without a server and a reboot, but no removed network",
  () =>
    expectToPass(
      "containers",
      parseSteps(`
        h1: ovl serve
        h2: ovl join
        h2: start-dockerd
        h2: docker network create -d ovl --ipam-driver ovl red --subnet=10.65.1.0/24 --opt=encrypted
        h1: ovl run -d --name=w1 --network=red -- chores-service w1
        h2: docker run -d --name=c1 --network=red --restart=always --publish=8001:7 --publish=8001:7/udp --network-alias=db
        h2: damage-file docker.json --how=truncated
        h1: ovl network create blue --subnet=10.65.2.0/24
        h2: docker run -d --name=c2 --network=blue
        h2: docker stop c2
        h1: ovl network rm blue
        h1: ovl network create blue --subnet=10.65.2.0/24
        h2: docker stop c1
        h2: docker network prune -f
        h1: ovl network create gold --subnet=none
        h2: docker network create -d ovl --ipam-driver ovl gold --subnet=10.65.3.0/24
        h1: stop-daemon
        h2: docker start c1
        h1: start-daemon
        h2: reboot`),
    ),
  TIMEOUT_MS,
)
