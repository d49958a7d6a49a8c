/** The real hosts of a walk, and what can be done to them. */
import { existsSync, statSync, symlinkSync, writeFileSync } from "node:fs"
import { dirname, join } from "node:path"
import type { TokenCreated } from "../../src/model/nodes/node.ts"
import { OUTSIDE, OUTSIDE_UNDERLAY, TestCluster, type TestNode } from "../support/cluster.ts"
import { ConfinedDocker } from "../support/confined-docker.ts"
import { startResolver } from "../support/dns.ts"
import { DockerHost } from "../support/docker-host.ts"
import { TestEtcd } from "../support/etcd.ts"
import { inventory } from "../support/inventory.ts"
import type { CommandResult } from "../support/host.ts"
import type { Port, Profile } from "../support/profiles.ts"
import { becomesTrue, eventually, WAIT_TIMEOUT_MS } from "../support/wait.ts"
import { HostGroup, mayUseControlGroups } from "./control-groups.ts"
import { KeptIdentities } from "./kept-identities.ts"
import { STORE } from "./model.ts"
import { NAMED } from "./perimeter.ts"
import { bootProfile } from "./profile-boot.ts"
import { installService, journalOf, runningServices } from "./service.ts"
import type { Step } from "./step.ts"
import { argumentsOf } from "./tenancy.ts"

/** Every daemon of this tree also serves the API here, with TLS. */
export const HTTPS_PORT = 8501
/** The ports that a host with a firewall opens: those of every node, and those of WireGuard clients. */
const OPEN_PORTS: Port[] = ["8300/tcp", `${HTTPS_PORT}/tcp`, "4789/udp", "4794-4795/udp", "51820-51899/udp"]

export interface Programs {
  /** The program under test. */
  new: readonly string[]
  /** The release that nodes are upgraded from. Throws if it is not available. */
  old(): readonly string[]
  /** The wireguard-go of all hosts but the last, which has the installed one. */
  wireguardGo?: string
}

/** The kernel's id is that of the real machine. */
const NEW_BOOT_ID =
  "cat /proc/sys/kernel/random/uuid > /run/boot-id; mount --bind /run/boot-id /proc/sys/kernel/random/boot_id"

/** A change is written within a second, if the machine is not busy. */
const CLUSTER_STATE_WAIT_MS = 2_500
/** The last bytes of the addresses to which hosts move. */
const NEW_ADDRESSES = { first: 101, count: 150 }
/** A host's address, its MAC and the link-local address of that. */
const OWN_ADDRESSES = /(192\.168\.1\.|02:00:00:00:00:|fe80::ff:fe00:)[\da-f]{2,}/g

export class Site {
  readonly hasLimits = mayUseControlGroups()
  /** By the step that created each, also after its removal. */
  readonly tokens = new Map<number, TokenCreated>()
  /** The files of WireGuard clients, by the step that printed each. */
  readonly clientFiles = new Map<number, { file: string; publicKey: string }>()
  readonly identities: KeptIdentities
  /** The output of daemons that have ended. */
  readonly #logs = new Map<string, string>()
  readonly #groups = new Map<string, HostGroup>()
  readonly #dockers = new Map<string, DockerHost>()
  readonly #powered = new Set<string>()
  /** The time of the last `network rm`. */
  #removedAt = 0
  /** The token of the latest join, which the API must refuse. */
  joinOnlyToken: string | null = null
  #moves = 0
  #resolvConf: string | null = null
  #etcd: TestEtcd | null = null

  private constructor(
    readonly cluster: TestCluster,
    private readonly programs: Programs,
    readonly profiles: ReadonlyMap<string, Profile>,
  ) {
    this.identities = new KeptIdentities(cluster)
  }

  /** Starts the hosts, without daemons. */
  static async start(hosts: string[], programs: Programs, profiles = new Map<string, Profile>()): Promise<Site> {
    const site = new Site(await TestCluster.start({ nodes: hosts, start: false }), programs, profiles)
    try {
      // Answers of the outside must come from the address that was asked.
      site.cluster.outside.run(`ip route change 192.168.1.0/24 dev eth0 src ${OUTSIDE}`)
      if (STORE.isEtcd) await site.#startEtcd()
      for (const host of hosts) {
        site.install(host, "new")
        site.node(host).machine.env.OVL_DAEMON_HTTPS = `0.0.0.0:${HTTPS_PORT}`
        installService(site.#directory(host))
        if (programs.wireguardGo && host !== hosts.at(-1))
          symlinkSync(programs.wireguardGo, join(site.#directory(host), "wireguard-go"))
        await site.#boot(host)
      }
      return site
    } catch (error) {
      await site.close()
      throw error
    }
  }

  async #startEtcd(): Promise<void> {
    this.#etcd = await TestEtcd.start({ members: [{ host: this.cluster.outside, address: OUTSIDE_UNDERLAY }] })
    for (const { machine } of this.cluster.nodes) machine.env.OVL_STORE = `etcd://${OUTSIDE_UNDERLAY}:2379`
  }

  /** Gives the hosts a resolver on the outside, which has the name `NAMED`. Call it before the first daemon starts. */
  async startResolver(): Promise<void> {
    const { outside, scratch, nodes } = this.cluster
    outside.run(`ip addr add ${NAMED.address}/32 dev lo`)
    await startResolver(outside, scratch, OUTSIDE, { [NAMED.name]: [NAMED.address] })
    this.#resolvConf = this.file("resolv.conf")
    writeFileSync(this.#resolvConf, `nameserver ${OUTSIDE}\n`)
    for (const { name } of nodes) this.#useResolver(name)
  }

  /** Starts the servers to which zones are forwarded. Each answers `name` with its own address. */
  async startZoneServers(name: string, addresses: readonly string[]): Promise<void> {
    const { outside, scratch } = this.cluster
    for (const address of addresses) {
      outside.run(`ip addr add ${address}/32 dev lo`)
      await startResolver(outside, scratch, address, { [name]: [address] })
    }
  }

  /** A host with a profile asks the outside from its boot on. */
  #useResolver(host: string): void {
    if (this.#resolvConf && !this.profiles.has(host))
      this.node(host).machine.run(`mount --bind ${this.#resolvConf} /etc/resolv.conf`)
  }

  /** Call while no server runs. A restore is refused until their leases have expired. */
  async leasesExpired(): Promise<void> {
    const isFree = async () => (await this.#etcd?.ctl("lease list"))?.startsWith("found 0") ?? true
    await eventually("the leases in etcd expire", isFree, WAIT_TIMEOUT_MS)
  }

  node(host: string): TestNode {
    return this.cluster.node(host)
  }

  newAddress(): string {
    return `192.168.1.${NEW_ADDRESSES.first + (this.#moves++ % NEW_ADDRESSES.count)}`
  }

  /** A file that all hosts can read and write. */
  file(name: string): string {
    return join(this.cluster.scratch, name)
  }

  install(host: string, program: "new" | "old"): void {
    this.node(host).program = program === "new" ? this.programs.new : this.programs.old()
  }

  docker(host: string): DockerHost | undefined {
    return this.#dockers.get(host)
  }

  async installDocker(host: string): Promise<void> {
    const docker = new (this.profiles.get(host)?.hasDockerSnap ? ConfinedDocker : DockerHost)(this.node(host))
    this.#dockers.set(host, docker)
    await docker.start()
    docker.importImage()
  }

  /** Call while dockerd and its containers do not run. */
  removeDocker(host: string): void {
    this.docker(host)?.discard()
    this.#dockers.delete(host)
  }

  /** Runs the words of the step, and further ones. */
  run({ host, words }: Step, further: string[] = []): CommandResult {
    const node = this.node(host)
    const result =
      words[0] === "ovl"
        ? node.try([...argumentsOf(words.slice(1)), ...further])
        : node.machine.try([...words, ...further])
    if (words.join(" ").startsWith("ovl network rm")) this.#removedAt = Date.now()
    return result
  }

  async startDaemon(host: string): Promise<void> {
    await this.node(host).resume()
  }

  async stopDaemon(host: string, signal: NodeJS.Signals): Promise<void> {
    await this.#awaitClusterState(host)
    const ended = await this.node(host).stop(signal)
    if (ended !== null) this.#logs.set(host, `${this.#logs.get(host) ?? ""}${ended.stderr}--- exit ${ended.status}\n`)
  }

  async whileStopped(host: string, change: () => void): Promise<void> {
    await this.stopDaemon(host, "SIGTERM")
    change()
    await this.startDaemon(host)
  }

  /**
   * A cached cluster state may lack the changes of the last second. After a removal, a node may then start a workload
   * before it learns that its network is gone, which the model cannot foresee.
   */
  async #awaitClusterState(host: string): Promise<void> {
    const { daemon, dataDir } = this.node(host)
    const file = join(dataDir, "catalog.json")
    const isNeeded = Date.now() < this.#removedAt + CLUSTER_STATE_WAIT_MS
    if (!isNeeded || !daemon?.running || !existsSync(file)) return
    const began = Date.now()
    await becomesTrue(() => statSync(file).mtimeMs >= began, CLUSTER_STATE_WAIT_MS)
  }

  isPowered(host: string): boolean {
    return this.#powered.has(host)
  }

  async powerOff(host: string): Promise<void> {
    await this.#awaitClusterState(host)
    await this.cluster.powerOff(this.node(host))
    await this.stopDaemon(host, "SIGKILL")
    this.#powered.delete(host)
    this.#groups.get(host)?.remove()
    this.#groups.delete(host)
  }

  async powerOn(host: string): Promise<void> {
    await this.cluster.powerOn(this.node(host))
    await this.#boot(host)
  }

  async #boot(host: string): Promise<void> {
    const { machine } = this.node(host)
    // A reboot keeps the variables, in which the host's Docker may have its place too.
    const directory = this.#directory(host)
    if (!machine.env.PATH?.split(":").includes(directory)) machine.env.PATH = `${directory}:${process.env.PATH}`
    machine.sh(NEW_BOOT_ID)
    const profile = this.profiles.get(host)
    if (profile) await bootProfile(machine, profile, OPEN_PORTS, OUTSIDE)
    this.#useResolver(host)
    if (this.hasLimits) this.#groups.set(host, new HostGroup(machine))
    this.#powered.add(host)
  }

  /** On the host's disk. */
  #directory(host: string): string {
    return dirname(this.node(host).dataDir)
  }

  /** The pid on the host of each workload's command. */
  services(host: string): Map<string, number> {
    return runningServices(this.node(host).machine)
  }

  journal(host: string, workload: string): string[] {
    return journalOf(this.#directory(host), workload)
  }

  /** One line for each kernel object, process, file and control group of the host. */
  inventory(host: string): string[] {
    const { machine, dataDir } = this.node(host)
    // The mount of the host's control group has another name after each boot.
    const lines = inventory(machine, [dataDir]).replaceAll(OWN_ADDRESSES, "$1*").split("\n")
    return [...lines.filter((line) => !line.startsWith("/ovl-chores-")), ...(this.#groups.get(host)?.children() ?? [])]
  }

  /** What the daemons of each host have logged. */
  logs(): Record<string, string> {
    const logOf = ({ name, daemon }: TestNode) => [name, (this.#logs.get(name) ?? "") + (daemon?.stderr ?? "")]
    const ofDocker = [...this.#dockers].map(([name, docker]) => [`${name}-dockerd`, docker.log()])
    return Object.fromEntries([...this.cluster.nodes.map(logOf), ...ofDocker])
  }

  async close(): Promise<void> {
    await this.#etcd?.close()
    await this.cluster.close()
    for (const group of this.#groups.values()) group.remove()
    for (const docker of this.#dockers.values()) docker.discard()
  }
}
