/** A real dockerd on a test machine, with files of its own and an image of busybox. */
import { existsSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs"
import { basename, isAbsolute, join } from "node:path"
import type { EndpointView } from "../../src/model/endpoints/endpoint.ts"
import type { TestNode } from "./cluster.ts"
import { ROOT } from "./environment.ts"
import { type Background, type CommandResult, run, scratchDirectory, words } from "./host.ts"
import { requestSync } from "./socket-request.ts"
import { until } from "./wait.ts"
import { NOT_ROOT, notInstalled } from "./needs.ts"

const START_TIMEOUT_MS = 120_000
/** Mounts the controllers of control groups, version 1, where /sys/fs/cgroup of the test machine has none. */
const MOUNT_CONTROLLERS = `cd /sys/fs/cgroup
[ -e devices ] || [ -e cgroup.controllers ] || {
  mount -t tmpfs cgroup /sys/fs/cgroup; cd /sys/fs/cgroup
  for group in $(cut -d: -f2 /proc/self/cgroup); do
    mkdir -p "\${group#name=}"; mount -t cgroup -o "$group" cgroup "\${group#name=}" || true
  done
}`
/** What `httpd` of the image serves. */
export const PAGE = "served by a container"
const APPLETS = ["sh", "sleep", "ping", "nslookup", "ip", "httpd", "true"]

/** What `CURRENT_PROGRAMS` of test/suites.ts unpacks. Its other programs stay out of PATH. */
const CURRENT = join(ROOT, ".cache/current/usr")
const BESIDE_CURRENT_ENGINE = [
  "sbin/docker-proxy",
  "bin/docker",
  "bin/containerd",
  "bin/containerd-shim-runc-v2",
  "libexec/docker/cli-plugins",
]

/** `installed`: the first Docker of the machine's PATH. `current`: Debian's newest one, with its Compose and buildx. */
export type DockerRelease = "installed" | "current"

/** The dockerd that OVL_TEST_DOCKER names by its path, or null. It replaces the engine of `current`. */
function namedEngine(): string | null {
  const path = process.env.OVL_TEST_DOCKER ?? ""
  if (!isAbsolute(path)) return null
  if (Bun.which(path) === null) throw new Error(`OVL_TEST_DOCKER is ${path}, which is not an executable`)
  return path
}

/** A suite names it in its `env`. */
export function releaseOfSuite(): DockerRelease {
  if (namedEngine() !== null) return "current"
  const release = process.env.OVL_TEST_DOCKER ?? "installed"
  if (release === "installed" || release === "current") return release
  throw new Error(`OVL_TEST_DOCKER is ${release}: use installed, current or the absolute path of a dockerd`)
}

function currentEngine(): string {
  return namedEngine() ?? join(CURRENT, "sbin/dockerd")
}

/** The version of the suite's engine, such as `28.5.2`. */
export function engineVersion(): string {
  const engine = releaseOfSuite() === "current" ? currentEngine() : "dockerd"
  return /\d+\.\d+\.\d+/.exec(run([engine, "--version"]))![0]
}

const choosesNftables = (flags = "") => /--firewall-backend[= ]nftables/.test(flags)

/** The reason to skip a test of Docker's chains in iptables, or of a swarm, which needs them; or null. */
export function whyNoDockerIptables(): string | null {
  return choosesNftables(process.env.OVL_TEST_DOCKER_FLAGS) ? "Docker uses no iptables" : null
}

/** Why there is no Docker for a test here, or null. */
export function whyNoDocker(): string | null {
  const hasControllers = /:devices:|^0::/m.test(readFileSync("/proc/self/cgroup", "utf8"))
  const obstacle = NOT_ROOT ?? notInstalled("dockerd", "docker", "busybox", "iptables")
  return obstacle ?? (hasControllers ? null : "the kernel has no control groups for devices")
}

export class DockerHost {
  readonly node: TestNode
  readonly #files = scratchDirectory()
  readonly #log = join(this.#files.path, "dockerd.log")
  readonly dataRoot = join(this.#files.path, "data")
  #daemon: Background | null = null

  readonly #group: string
  /** OVL_TEST_DOCKER_FLAGS, unless the test asks for another release than its suite. */
  readonly #flags: string

  constructor(node: TestNode, release = releaseOfSuite()) {
    this.node = node
    this.#group = `ovl-test-${process.pid}-${node.name}`
    this.#flags = release === releaseOfSuite() ? (process.env.OVL_TEST_DOCKER_FLAGS ?? "") : ""
    if (release === "current") this.#useCurrentPrograms()
  }

  get usesNftables(): boolean {
    return choosesNftables(this.#flags)
  }

  /** With its nftables back end, dockerd refuses a bridge network with IPv6 unless the host forwards IPv6 already. */
  allowIpv6(): void {
    if (this.usesNftables) this.node.machine.run("sysctl -qw net.ipv6.conf.all.forwarding=1")
  }

  #useCurrentPrograms(): void {
    const { env } = this.node.machine
    const directory = join(this.#files.path, "programs")
    mkdirSync(directory)
    for (const part of BESIDE_CURRENT_ENGINE) {
      const path = join(CURRENT, part)
      if (!existsSync(path)) throw new Error(`${path} is missing: the suite must prepare CURRENT_PROGRAMS`)
      symlinkSync(path, join(directory, basename(part)))
    }
    symlinkSync(currentEngine(), join(directory, "dockerd"))
    Object.assign(env, { PATH: `${directory}:${env.PATH}`, DOCKER_CONFIG: directory })
  }

  /** They name its data directory. Call it on a machine that has booted, before ovl reads them. */
  writeSettings(): void {
    const { machine } = this.node
    machine.sh("mkdir -p /etc/docker && { mountpoint -q /etc/docker || mount -t tmpfs docker /etc/docker; }")
    writeFileSync(machine.file("/etc/docker/daemon.json"), JSON.stringify({ "data-root": this.dataRoot }))
  }

  /** Starts dockerd without waiting for it. `extra`: further options. */
  launch(extra = ""): Background {
    const { machine } = this.node
    this.writeSettings()
    machine.sh(MOUNT_CONTROLLERS)
    // With its nftables back end, dockerd leaves forwarding to the administrator and does not start without it.
    if (this.usesNftables) machine.run("sysctl -qw net.ipv4.ip_forward=1")
    const own = `--pidfile /run/docker.pid ${this.#flags}`
    const options = `--cgroup-parent /${this.#group} --storage-driver vfs -H unix:///run/docker.sock`
    const engine = this.engineCommand()
    // Not a pipe: nobody reads it during synchronous commands, and the engine stops when it is full.
    this.#daemon = machine.start(["sh", "-c", `exec ${engine} ${own} ${options} ${extra} >>${this.#log} 2>&1`])
    return this.#daemon
  }

  /** Returns the start of the shell command that runs the engine. */
  protected engineCommand(): string {
    return "dockerd --exec-root /run/docker"
  }

  /** As `launch`, and waits until dockerd answers. */
  async start(extra = ""): Promise<void> {
    this.launch(extra)
    await until(
      () => this.node.machine.try("docker version", { timeoutMs: START_TIMEOUT_MS }).status === 0,
      () => `dockerd answers; it said: ${this.log().slice(-2_000)}`,
      START_TIMEOUT_MS,
    )
  }

  /** What dockerd has said, in all its runs. */
  log(): string {
    return readFileSync(this.#log, "utf8")
  }

  importImage(): void {
    const root = join(this.#files.path, "image")
    mkdirSync(join(root, "bin"), { recursive: true })
    writeFileSync(join(root, "index.html"), PAGE)
    const links = APPLETS.map((applet) => `ln -sf busybox ${root}/bin/${applet}`).join("; ")
    this.node.machine.sh(
      `cp "$(command -v busybox)" ${root}/bin/busybox; ${links}; tar -C ${root} -c . | docker import - busybox`,
    )
  }

  /** Runs `docker`; returns stdout. Throws if it fails. */
  docker(line: string): string {
    return this.node.machine.run(["docker", ...words(line)], { timeoutMs: START_TIMEOUT_MS }).trim()
  }

  succeeds(line: string): boolean {
    return this.node.machine.try(["docker", ...words(line)]).status === 0
  }

  /** The error message of a command that fails. */
  refusal(line: string): string {
    const { status, stderr } = this.node.machine.try(["docker", ...words(line)])
    if (status === 0) throw new Error(`docker ${line}: succeeded`)
    return stderr
  }

  /** Docker's answer to a GET, which costs less than its command line; null for an error. */
  get<T>(path: string): T | null {
    try {
      const { status, body } = requestSync(this.node.machine.file("/run/docker.sock"), "GET", path)
      return status === 200 ? (JSON.parse(body) as T) : null
    } catch {
      // dockerd does not run.
      return null
    }
  }

  /** The first number of the engine's version. */
  version(): number {
    return Number.parseInt(this.get<{ Version: string }>("/version")!.Version, 10)
  }

  /** Sorted names of the networks whose addresses ovl manages. */
  networks(): string[] {
    const all = this.get<{ Name: string; IPAM: { Driver: string } }[]>("/networks") ?? []
    return all.flatMap(({ Name, IPAM }) => (IPAM.Driver === "ovl" ? Name : [])).sort()
  }

  hasNetwork(name: string): Promise<void> {
    return until(() => this.networks().includes(name), `${name} is in Docker on ${this.node.name}`)
  }

  /** Starts a container that waits. With a stop timeout of 0, dockerd may handle its exit twice, and so end its next run. */
  run(name: string, options: string): void {
    this.docker(`run -d --stop-signal KILL --name ${name} ${options} busybox sleep 3600`)
  }

  /** 0 unless the container runs. */
  pidOf(container: string): number {
    return this.get<{ State: { Pid: number } }>(`/containers/${container}/json`)?.State.Pid ?? 0
  }

  /** As `docker exec`, at a fraction of its processor time. */
  inside(container: string, command: string): CommandResult {
    return this.node.machine.try(`nsenter -t ${this.pidOf(container)} -m -n /bin/busybox ${command}`)
  }

  pings(from: string, to: string): boolean {
    return this.inside(from, `ping -c1 -W5 ${to}`).status === 0
  }

  /** The sorted addresses that a container gets for a name. */
  resolves(container: string, name: string, type = "a"): string[] {
    const { stdout } = this.inside(container, `nslookup -type=${type} ${name}`)
    return [...stdout.matchAll(/^Name:.*\nAddress: (\S+)/gm)].map((match) => match[1]!).sort()
  }

  /** Waits until the endpoint of this name is recorded with its container. */
  async endpoint(name: string): Promise<EndpointView> {
    const find = () => this.node.get<EndpointView[]>("endpoints").find((each) => each.name === name && each.owner?.id)
    await until(
      () => find() !== undefined,
      () => `endpoint ${name} has its container: ${this.node.ovl("endpoint ls")} ${this.node.daemon?.stderr}`,
    )
    return find()!
  }

  async stop(signal: NodeJS.Signals = "SIGTERM"): Promise<void> {
    this.#daemon?.signal(signal)
    await until(() => !this.#daemon?.pid, "dockerd ends", START_TIMEOUT_MS)
  }

  /** Kills the engine alone, as a crash does: containerd ends with the machine. */
  async kill(): Promise<void> {
    await this.stop("SIGKILL")
    this.node.machine.sh("rm -f /run/docker.pid")
  }

  removeContainers(): void {
    this.node.machine.try(["sh", "-c", "docker ps -aq | xargs -r docker rm -f"], { timeoutMs: START_TIMEOUT_MS })
  }

  async close(): Promise<void> {
    this.removeContainers()
    await this.stop()
    this.node.machine.try(this.#removeGroups)
    this.#files.remove()
  }

  /** In place of `close`, when the machine has lost its power. */
  discard(): void {
    Bun.spawnSync(this.#removeGroups)
    this.#files.remove()
  }

  /** Control groups are the kernel's and would outlive the test machine. */
  get #removeGroups(): string[] {
    return ["find", "/sys/fs/cgroup", "-depth", "-path", `*/${this.#group}*`, "-type", "d", "-delete"]
  }
}
