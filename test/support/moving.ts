/** The stack that the tests of docs/tasks/move.md move, and the programs that they run on its hosts. */
import { expect } from "bun:test"
import { type DockerHost, engineVersion, whyNoDocker } from "./docker-host.ts"
import { DOCKER_TEST_MS } from "./docker-lab.ts"
import type { Problem } from "../../src/model/problem.ts"

const APP = `#!/bin/sh
price=$(echo GET price | nc -w 2 db 6379 | tail -1 | tr -d '\\r')
printf 'Content-Type: text/plain\\r\\n\\r\\nprice %s\\n' "$price"`

/** Creates the image `shop-app`, a web server that answers with the key `price` of the Redis named `db`. */
export function createAppImage(host: DockerHost): void {
  const { machine } = host.node
  const install = 'mkdir -p /www/cgi-bin; printf "%s\\n" "$0" > /www/cgi-bin/index.cgi; chmod +x /www/cgi-bin/index.cgi'
  machine.run([
    "docker",
    "run",
    "--name=build",
    "--network=none",
    "--stop-signal=KILL",
    "busybox",
    "sh",
    "-c",
    install,
    APP,
  ])
  machine.run(["docker", "commit", "-c", 'CMD ["httpd", "-f", "-h", "/www"]', "build", "shop-app"])
  host.docker("rm build")
}

/** The reason to skip a test of a start that fails for lack of the container's first network, or null. */
export function whyStartsWithoutFirstNetwork(): string | null {
  return whyNoDocker() ?? (Number.parseInt(engineVersion(), 10) < 25 ? "Docker before 25 needs no first network" : null)
}

/** Prepares a host for a swarm, whose tasks write to /var/lib/docker whatever the data directory is. */
export function allowSwarm({ node }: DockerHost): void {
  node.machine.run("mount -t tmpfs lib /var/lib")
}

/** The problems that `ovl status` reports on the host, without the reminder of a single server. */
export function problemsOf({ node }: DockerHost): Problem[] {
  return node.status().problems.filter(({ code }) => code !== "single_server")
}

/** Runs the commands that a hint prints, in a directory that has no Compose file. */
export function followHint({ node }: DockerHost, { hint }: Problem): void {
  const commands = [...(hint ?? "").matchAll(/`([^`]+)`/g)].map(([, command]) => command!)
  expect(commands).not.toEqual([])
  for (const command of commands) node.machine.sh(`cd /; ${command}`, { timeoutMs: DOCKER_TEST_MS })
}
