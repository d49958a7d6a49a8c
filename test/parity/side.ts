/** One of the two hosts of a walk, with its Docker and an outside of its own. Both have the same addresses. */
import { mkdirSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { OUTSIDE, switchPortOf, TestCluster, type TestNode } from "../support/cluster.ts"
import { startResolver } from "../support/dns.ts"
import { DockerHost } from "../support/docker-host.ts"
import { ROOT } from "../support/environment.ts"
import type { CommandResult, TestHost } from "../support/host.ts"
import { OTHER, Outside } from "../support/outside.ts"
import { NEW_BOOT_ID } from "../support/reboot.ts"
import { eventually } from "../support/wait.ts"
import { Prober } from "./prober.ts"

/** A name server for `--dns`, and the name that only it has. */
export const SECOND_RESOLVER = OUTSIDE
export const SECOND_NAME = "second.example.test"
/** The uplink's MTU after `narrow-uplink`. */
const NARROW_MTU = 1_450
const COMPOSE = join(ROOT, ".cache/current/usr/libexec/docker/cli-plugins/docker-compose")
const COMMAND_TIMEOUT_S = 90
const START_TIMEOUT_MS = 120_000

/** Docker's answer was an error. */
export class DockerError extends Error {}

export class Side {
  readonly node: TestNode
  readonly docker: DockerHost
  readonly prober: Prober
  /** The first number of the engine's version, from its first start. */
  version = 0
  #dockerFlags: readonly string[] = []
  #isNarrow = false
  /** What ovl's daemons have said before the present one. */
  #formerLog = ""

  private constructor(
    readonly cluster: TestCluster,
    private readonly outside: Outside,
    /** The command for `ovl`, or null on a host with bridge networks. */
    private readonly program: readonly string[] | null,
  ) {
    this.node = cluster.nodes[0]!
    this.docker = new DockerHost(this.node)
    this.prober = new Prober(cluster.underlay)
    // Docker's programs live for a moment, so collecting their garbage only costs time.
    this.machine.env.GOGC = "800"
    this.machine.env.DOCKER_CONFIG ??= cluster.scratch
    mkdirSync(this.#project)
  }

  static async start(name: string, program: readonly string[] | null): Promise<Side> {
    const cluster = await TestCluster.start({ nodes: [name], start: false })
    const [outside] = await Promise.all([
      Outside.start(cluster),
      startResolver(cluster.outside, cluster.scratch, SECOND_RESOLVER, { [SECOND_NAME]: [OTHER] }),
    ])
    const side = new Side(cluster, outside, program)
    side.#boot()
    await side.#startOvl()
    return side
  }

  get hasOvl(): boolean {
    return this.program !== null
  }

  get machine(): TestHost {
    return this.node.machine
  }

  get #project(): string {
    return join(this.cluster.scratch, "project")
  }

  run(command: readonly string[]): Promise<CommandResult> {
    return this.machine.start(["timeout", "-s", "KILL", String(COMMAND_TIMEOUT_S), ...command]).ended
  }

  writeComposeFile(content: string): void {
    writeFileSync(join(this.#project, "compose.yaml"), content)
  }

  /** Debian's newest Compose, whatever the engine is. */
  compose(args: readonly string[]): Promise<CommandResult> {
    return this.run([COMPOSE, "--project-directory", this.#project, ...args])
  }

  /** Calls Docker's API. Rejects with a `DockerError` if Docker refuses. */
  async api<T>(method: string, path: string, body?: unknown): Promise<T> {
    const response = await fetch(`http://localhost${path}`, {
      unix: this.machine.file("/run/docker.sock"),
      method,
      headers: { "Content-Type": "application/json" },
      body: JSON.stringify(body),
      keepalive: false,
      signal: AbortSignal.timeout(COMMAND_TIMEOUT_S * 1_000),
    })
    const text = await response.text()
    if (response.status >= 400) throw new DockerError(`${method} ${path}: ${text.trim()}`)
    return (text === "" ? null : JSON.parse(text)) as T
  }

  /** Starts dockerd, after it has stopped a running one. */
  async startDocker(flags = this.#dockerFlags): Promise<void> {
    await this.docker.stop()
    this.#dockerFlags = flags
    const daemon = this.docker.launch(flags.join(" "))
    const answers = () => {
      if (!daemon.running) throw new Error(`dockerd has ended: ${this.docker.log().slice(-2_000)}`)
      return this.api("GET", "/containers/json").then(Boolean, () => false)
    }
    await eventually("dockerd answers", answers, START_TIMEOUT_MS)
    if (this.version > 0) return
    this.version = this.docker.version()
    this.docker.importImage()
    const hasDriver = async () => (await this.run(["test", "-S", "/run/docker/plugins/ovl.sock"])).status === 0
    if (this.hasOvl) await eventually("the driver is published", hasDriver, START_TIMEOUT_MS)
  }

  async restartOvl(): Promise<void> {
    await this.#stopOvl("SIGTERM")
    await this.#startOvl()
  }

  /** ovl starts before Docker and stops after it, as its service does. */
  async reboot({ losesPower }: { losesPower: boolean }): Promise<void> {
    if (!losesPower) {
      await this.docker.stop()
      await this.#stopOvl("SIGTERM")
    }
    await this.cluster.powerOff(this.node)
    await this.#stopOvl("SIGKILL")
    await this.cluster.powerOn(this.node)
    this.outside.connect(this.node)
    this.#boot()
    await this.#startOvl()
    await this.startDocker()
  }

  /** The uplink then drops larger frames silently, also after a reboot. */
  narrowUplink(): void {
    this.#isNarrow = true
    this.machine.run(`ip link set eth0 mtu ${NARROW_MTU}`)
    this.cluster.underlay.run(`ip link set ${switchPortOf(this.node.address)} gso_max_segs 1`)
  }

  logs(): [string, string][] {
    const docker: [string, string] = [`${this.node.name}-dockerd`, this.docker.log()]
    if (!this.hasOvl) return [docker]
    const status = this.node.try("status").stdout
    return [docker, ["ovl", `${this.#formerLog}${this.node.daemon?.stderr ?? ""}${status}`]]
  }

  async close(): Promise<void> {
    await this.prober.close()
    await this.cluster.close()
    this.docker.discard()
  }

  #boot(): void {
    this.machine.sh(NEW_BOOT_ID)
    // Not every engine turns IPv6 forwarding on for its bridges.
    this.machine.run("sysctl -qw net.ipv6.conf.all.forwarding=1")
    this.docker.writeSettings()
    if (this.#isNarrow) this.narrowUplink()
  }

  async #startOvl(): Promise<void> {
    if (this.program === null) return
    this.node.program = this.program
    await this.node.serve()
  }

  async #stopOvl(signal: NodeJS.Signals): Promise<void> {
    this.#formerLog += (await this.node.stop(signal))?.stderr ?? ""
  }
}
