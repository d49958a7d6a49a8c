/** Lists of chores in which workloads and containers meet removed networks, damaged files and full disks. */
import { expectToPass } from "../chores/expect-to-pass.ts"
import { OLD_RELEASE } from "../chores/model.ts"
import { parseSteps } from "../chores/step.ts"
import { releasedProgram } from "../compat/released.ts"
import { whyNoDocker } from "../support/docker-host.ts"
import { isRoot, NOT_ROOT, testUnless } from "../support/needs.ts"

const TIMEOUT_MS = 600_000

const release = isRoot ? releasedProgram(OLD_RELEASE) : null

const test = testUnless(NOT_ROOT, release !== null && "missing" in release ? release.missing : null)
const testWithDocker = testUnless(whyNoDocker())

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

test("workloads that the old release has stopped start after the upgrade, with their addresses", () =>
  expectToPass(
    "stopped-before-upgrade",
    parseSteps(`
      h1: install-${OLD_RELEASE}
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
  "/run is flooded by logs, and a server's disk is filled by keys and by another program, alone and as one of three",
  () =>
    expectToPass(
      "full-disk",
      parseSteps(`
      h1: ovl serve
      h1: ovl network create red --subnet=10.65.1.0/24
      h1: ovl run -d --name=w1 --network=red --restart=always -- chores-service w1
      h1: flood-logs
      h1: fill-disk --keys
      h2: ovl join --server
      h3: ovl join --server
      h2: fill-disk --keys
      h1: fill-disk`),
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
        h1: ovl network create green --subnet=10.65.4.0/24
        h1: ovl name add green home.arpa --forward=198.18.9.1
        h2: docker run -d --name=c3 --network=green
        h2: docker-recreate c1 --as=portainer
        h2: docker-recreate c3 --as=watchtower
        h2: docker-move
        h2: docker-projects
        h1: deploy-during-outage
        h2: docker-label-rule
        h2: docker-proxy-labels
        h2: docker-kept-settings
        h2: damage-file docker.json --how=truncated
        h1: ovl network create blue --subnet=10.65.2.0/24
        h2: docker run -d --name=c2 --network=blue
        h2: docker stop c2
        h1: ovl network rm blue --force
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
