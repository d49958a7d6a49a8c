/** Asks Docker, Podman, systemd-machined and LXC for the first process of a container. */
import { existsSync } from "node:fs"
import { messageOf, nullIfNotFound, OvlError } from "../../base/errors.ts"
import type { ContainerLabels, LabelledContainer } from "../containers/container-labels.ts"
import type { LabelOrigins } from "../containers/label-origins.ts"
import { DockerApi, isPodmanError } from "../docker/docker-api.ts"

const COMMAND_TIMEOUT_MS = 10_000
/** Grace period in which a removed container may be recreated with the same name. */
const RECREATED_WITHIN_MS = 5_000
/** The grace period for a machine of systemd-machined, which cannot tell a stopped machine from a removed machine. */
const MACHINE_RESTARTED_WITHIN_MS = 600_000
/**
 * How often a running container's name is checked. Docker answers on its socket, but asking Podman starts a process.
 */
const DOCKER_NAME_CHECK_MS = 2_000
const PODMAN_NAME_CHECK_MS = 15_000

export interface FoundContainer {
  /** The container's id, which stays when it is renamed. It is left out by managers that have no such id. */
  id?: string
  name: string
  /** The container's first process, or null while the container is stopped. */
  pid: number | null
  /** The program that has the container, if it is not the program that was asked. */
  program?: string
  /** The container's labels and health, which only Docker reports. */
  labelled?: LabelledContainer
}

export interface ContainerManager {
  program: string
  /** A container that the manager does not know for this long is gone. */
  goneAfterMs: number
  /**
   * The time between two checks of a running container's name. It is left out if the manager's containers have no id.
   */
  nameCheckMs?: number
  isPresent: () => boolean
  /**
   * Looks up a container, and resolves to null if it does not exist. Errors: container_manager_failed, docker_failed.
   */
  find: (reference: string) => Promise<FoundContainer | null>
}

export function containerManagers(
  dockerSocket: string | null,
  { origins }: Pick<ContainerLabels, "origins">,
): ContainerManager[] {
  const podman = byCommand({
    program: "podman",
    command: ["podman", "container", "inspect", "--format", "Id={{.ID}}\nName={{.Name}}\nPID={{.State.Pid}}"],
    unknown: /no such (container|object)/i,
    nameCheckMs: PODMAN_NAME_CHECK_MS,
  })
  const others = [
    podman,
    byCommand({
      program: "machinectl",
      command: ["machinectl", "show", "--property=Name", "--property=Leader"],
      unknown: /No machine .* known/,
      goneAfterMs: MACHINE_RESTARTED_WITHIN_MS,
    }),
    byCommand({ program: "lxc", command: ["lxc-info", "--state", "--pid", "--name"], unknown: /doesn't exist/ }),
  ]
  return dockerSocket === null ? others : [docker(dockerSocket, origins, podman), ...others]
}

function docker(socket: string, origins: LabelOrigins, podman: ContainerManager): ContainerManager {
  const api = new DockerApi(socket)
  return {
    program: "docker",
    goneAfterMs: RECREATED_WITHIN_MS,
    nameCheckMs: DOCKER_NAME_CHECK_MS,
    isPresent: () => existsSync(socket),
    async find(reference) {
      try {
        const found = await api.container(reference).catch(nullIfNotFound)
        if (found) await origins.learn(api, found)
        return found && { id: found.Id, name: found.Name, pid: found.State.Pid || null, labelled: found }
      } catch (error) {
        if (!isPodmanError(error)) throw error
        const found = await podman.find(reference)
        return found && { ...found, program: podman.program }
      }
    },
  }
}

interface ManagerCommand {
  program: string
  /** The container's name is appended as the last argument. */
  command: [string, ...string[]]
  /** Matches the program's error message for a container that does not exist. */
  unknown: RegExp
  goneAfterMs?: number
  nameCheckMs?: number
}

function byCommand({ command, unknown, ...manager }: ManagerCommand): ContainerManager {
  return {
    goneAfterMs: RECREATED_WITHIN_MS,
    ...manager,
    isPresent: () => Bun.which(command[0]) !== null,
    async find(reference) {
      const child = Bun.spawn([...command, reference], { stderr: "pipe", timeout: COMMAND_TIMEOUT_MS })
      const [status, out, said] = await Promise.all([
        child.exited,
        new Response(child.stdout).text(),
        new Response(child.stderr).text(),
      ])
      if (status === 0) {
        const pid = Number(/^(?:PID|Leader)[=:]\s*(\d+)$/m.exec(out)?.[1])
        return { id: /^Id=(.+)$/m.exec(out)?.[1], name: /^Name=(.+)$/m.exec(out)?.[1] ?? reference, pid: pid || null }
      }
      if (unknown.test(said)) return null
      const why = said.trim().split("\n").at(-1) || `status ${status}`
      throw new OvlError("container_manager_failed", `${command[0]}: ${why}`)
    },
  }
}

/**
 * Finds the running container that `NAME` or `PROGRAM:NAME` refers to. Errors: container_not_found,
 * container_ambiguous, container_not_running.
 */
export async function findRunning(
  managers: readonly ContainerManager[],
  reference: string,
): Promise<FoundContainer & { program: string; pid: number }> {
  const [name = "", only] = reference.split(":").reverse()
  const asked = managers.filter((each) => (only === undefined || each.program === only) && each.isPresent())
  const failures: string[] = []
  const answers = asked.map(async ({ program, find }) => {
    const container = await find(name).catch((error) => void failures.push(messageOf(error)))
    return container ? [{ program, ...container }] : []
  })
  // Remove duplicates: Podman answers twice if it also serves Docker's socket.
  const found = [...new Map((await Promise.all(answers)).flat().map((each) => [each.program, each])).values()]
  const running = found.flatMap(({ pid, ...rest }) => (pid === null ? [] : { ...rest, pid }))
  if (running.length === 1) return running[0]!
  if (running.length > 1)
    throw new OvlError("container_ambiguous", `container ${name}: runs in ${programsOf(running)}`, {
      hint: `name the program too: --container ${running[0]!.program}:${name}`,
    })
  if (found.length > 0)
    throw new OvlError("container_not_running", `container ${name} of ${programsOf(found)}: not running`, {
      hint: "start the container, then attach it",
    })
  const why = asked.length > 0 ? `not found in ${programsOf(asked)}` : `no ${only ?? "container manager"} on this host`
  throw new OvlError("container_not_found", [`container ${name}: ${why}`, ...failures].join("; "), {
    hint: "root's containers of docker, podman, machinectl and lxc are found by name; use --pid for others",
  })
}

function programsOf(list: readonly { program: string }[]): string {
  return list.map(({ program }) => program).join(", ")
}
