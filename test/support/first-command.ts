/** Creates a network and starts a container on it at once, many times. */
import { writeFileSync } from "node:fs"
import { join } from "node:path"
import type { DockerHost } from "./docker-host.ts"
import { startDockerLab } from "./docker-lab.ts"
import { ROOT } from "./environment.ts"

const COMPOSE = join(ROOT, ".cache/conda-containers/bin/docker-compose")
const ROUNDS = 100
const ROUND_TIMEOUT_MS = 120_000

/** The shell commands of one round. */
export interface FirstCommand {
  start: (name: string) => string
  remove: (name: string) => string
}

export function createAndRun(options: string): FirstCommand {
  return {
    start: (name) =>
      `docker network create -d ovl ${options} ${name} && docker run --rm --network ${name} busybox true`,
    remove: (name) => `docker network rm ${name}`,
  }
}

/** `network`: the YAML of the project's network. The file is written to `directory`. */
export function composeUp(program: string, directory: string, network: string): FirstCommand {
  const file = join(directory, "first-command.yaml")
  writeFileSync(file, `services: {web: {image: busybox, command: "true"}}\nnetworks: {default: ${network}}\n`)
  return {
    start: (name) => `${program} -f ${file} -p ${name} up -d`,
    remove: (name) => `docker rm -f ${name}-web-1; docker network rm ${name}_default`,
  }
}

/** The last line of each round that failed. */
export function failedRounds({ node }: DockerHost, { start, remove }: FirstCommand, rounds: number): string[] {
  const shell = (line: string) => node.machine.try(["sh", "-c", line], { timeoutMs: ROUND_TIMEOUT_MS })
  return Array.from({ length: rounds }, () => `first-${crypto.randomUUID().slice(0, 8)}`).flatMap((name) => {
    const { status, stderr } = shell(start(name))
    shell(remove(name))
    return status === 0 ? [] : (stderr.split("\n").findLast((line) => /error/i.test(line)) ?? stderr)
  })
}

/** Repeats `docker run` with these options and Compose with this network on new hosts, and returns the failures. */
export async function failuresBesideBusyCore(options: string, network: string): Promise<string[]> {
  const lab = await startDockerLab()
  try {
    lab.two.node.machine.start(["sh", "-c", "while :; do :; done"])
    const commands = [createAndRun(options), composeUp(COMPOSE, lab.cluster.scratch, network)]
    const failed = commands.map((command) => failedRounds(lab.two, command, ROUNDS))
    console.log(`${network}: of ${ROUNDS} rounds each, ${failed[0]!.length} runs and ${failed[1]!.length} ups failed`)
    return failed.flat()
  } finally {
    await lab.close()
  }
}
