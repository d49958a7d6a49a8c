/** Real etcd members for tests, on loopback or on test hosts. `OVL_TEST_ETCD` names another program than `etcd`. */
import { mkdtempSync, readFileSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { dirname, join } from "node:path"
import type { EtcdSettings } from "../../src/store/etcd/settings.ts"
import { ROOT } from "./environment.ts"
import { run, type TestHost, words } from "./host.ts"
import { notInstalled } from "./needs.ts"
import { eventually, WAIT_TIMEOUT_MS } from "./wait.ts"

const PROGRAM = Bun.which(process.env.OVL_TEST_ETCD ?? "etcd", { cwd: ROOT }) ?? process.env.OVL_TEST_ETCD ?? "etcd"
/** The tool of the same version, if that is beside the program. */
const toolOf = (name: string) => Bun.which(name, { PATH: dirname(PROGRAM) })
const ETCDCTL = toolOf("etcdctl") ?? "etcdctl"
export const NO_ETCD = notInstalled(PROGRAM, ETCDCTL, "openssl")

/** Whether the program's version is this one or a later one. */
export function etcdIsAtLeast(version: string): boolean {
  return Bun.semver.order(/\d+\.\d+\.\d+/.exec(run([PROGRAM, "--version"]))![0], version) >= 0
}

/** With `auth`, this user may read and write the keys that begin with `/ovl`. */
export const ETCD_LOGIN = { name: "ovl", password: "password of ovl" }
const ROOT_LOGIN = "root:password-of-root"

export interface EtcdPlace {
  /** Left out: the namespaces of this process. */
  host?: TestHost
  address: string
}

export interface TestEtcdOptions {
  /** A number of members on loopback, or where each runs. Default: 1. */
  members?: number | EtcdPlace[]
  /** `mutual` demands client certificates. */
  tls?: "server" | "mutual"
  auth?: boolean
  /** More arguments of each member, such as `--quota-backend-bytes=1000000`. */
  flags?: string[]
}

export class EtcdMember {
  readonly clientUrl: string
  readonly peerUrl: string
  flags: string[] = []
  #child: Bun.Subprocess | null = null

  constructor(
    readonly name: string,
    readonly dataDir: string,
    readonly place: EtcdPlace,
    scheme: string,
  ) {
    const host = place.address.includes(":") ? `[${place.address}]` : place.address
    this.clientUrl = `${scheme}://${host}:${place.host ? 2379 : freePort()}`
    this.peerUrl = `http://${host}:${place.host ? 2380 : freePort()}`
  }

  get log(): string {
    return readFileSync(`${this.dataDir}.log`, "utf8")
  }

  /** Does not wait; see `TestEtcd.healthy`. */
  start(): void {
    const command = [
      ...[PROGRAM, "--name", this.name, "--data-dir", this.dataDir, "--logger", "zap", "--log-level", "warn"],
      ...["--listen-client-urls", this.clientUrl, "--advertise-client-urls", this.clientUrl],
      ...["--listen-peer-urls", this.peerUrl, "--initial-advertise-peer-urls", this.peerUrl],
      ...["--log-outputs", `${this.dataDir}.log`, ...this.flags],
    ]
    this.#child = Bun.spawn(this.place.host?.commandLine(command) ?? command, { stdio: ["ignore", "ignore", "ignore"] })
    process.on("exit", this.#kill)
  }

  /** SIGSTOP and SIGCONT work on loopback only. */
  signal(name: NodeJS.Signals): void {
    const child = this.#child
    if (child === null || child.exitCode !== null || child.signalCode !== null) return
    // On a host, the member is the child of `nsenter`.
    const pid = this.place.host
      ? Number(readFileSync(`/proc/${child.pid}/task/${child.pid}/children`, "utf8"))
      : child.pid
    process.kill(pid || child.pid, name)
  }

  async kill(): Promise<void> {
    process.off("exit", this.#kill)
    this.#kill()
    await this.#child?.exited
  }

  readonly #kill = () => this.signal("SIGKILL")
}

export class TestEtcd {
  readonly dir = mkdtempSync(join(tmpdir(), "ovl-etcd-"))
  /** With `tls`: the authority, and a client's certificate and key. */
  readonly files = { ca: `${this.dir}/ca.pem`, cert: `${this.dir}/client.pem`, key: `${this.dir}/client.key` }
  readonly members: EtcdMember[]
  readonly #options: TestEtcdOptions

  private constructor(options: TestEtcdOptions) {
    const { members = 1, tls, flags = [] } = options
    const places = Array.isArray(members) ? members : Array.from({ length: members }, () => ({ address: "127.0.0.1" }))
    const scheme = tls ? "https" : "http"
    this.#options = options
    this.members = places.map((place, i) => new EtcdMember(`m${i + 1}`, join(this.dir, `m${i + 1}`), place, scheme))
    // A single member elects itself only after an election timeout.
    const timing = places.length === 1 ? ["--heartbeat-interval=10", "--election-timeout=100"] : []
    const all = [`--initial-cluster=${this.#initialCluster}`, "--bcrypt-cost=4", ...timing, ...this.#tlsFlags()]
    for (const member of this.members) member.flags = [...all, ...flags]
  }

  static async start(options: TestEtcdOptions = {}): Promise<TestEtcd> {
    const etcd = new TestEtcd(options)
    try {
      for (const member of etcd.members) member.start()
      await etcd.healthy()
      if (options.auth) await etcd.#enableAuth()
      return etcd
    } catch (error) {
      await etcd.close()
      throw error
    }
  }

  get endpoints(): string[] {
    return this.members.map(({ clientUrl }) => clientUrl)
  }

  /** For a store in this process. */
  settings(prefix: string): EtcdSettings {
    const read = (name: keyof TestEtcd["files"]) => readFileSync(this.files[name], "utf8")
    const tls = this.#options.tls && { ca: read("ca"), cert: read("cert"), key: read("key") }
    const login = this.#options.auth ? ETCD_LOGIN : undefined
    return { endpoints: this.endpoints, prefix, credentials: () => ({ tls, login }) }
  }

  /** Runs `etcdctl` as root beside a member, and returns its output. Throws if it fails. */
  async ctl(args: string | string[], member = this.members[0]!): Promise<string> {
    const { ca, cert, key } = this.files
    const command = [
      ...[ETCDCTL, `--endpoints=${member.clientUrl}`],
      ...(this.#options.tls ? [`--cacert=${ca}`, `--cert=${cert}`, `--key=${key}`] : []),
      ...(this.#options.auth ? [`--user=${ROOT_LOGIN}`] : []),
      ...words(args),
    ]
    const child = Bun.spawn(member.place.host?.commandLine(command) ?? command, { stderr: "pipe" })
    const texts = [child.stdout, child.stderr].map((stream) => new Response(stream).text())
    const [status, out = "", error] = await Promise.all([child.exited, ...texts])
    if (status !== 0) throw new Error(`etcdctl ${words(args).join(" ")}: ${error}`)
    return out
  }

  /** Waits until these members answer linearizable reads. */
  async healthy(members = this.members): Promise<void> {
    // Short timeouts notice a start soon; a busy machine needs longer ones for TLS and the login.
    let attempt = 0
    const answers = (member: EtcdMember) =>
      this.ctl(`get --command-timeout=${++attempt}s --dial-timeout=${200 * attempt}ms /none`, member).then(
        () => true,
        () => false,
      )
    for (const member of members)
      await eventually(`etcd ${member.name} answers`, () => answers(member), WAIT_TIMEOUT_MS)
  }

  /** Starts all members again from a file of `etcdctl snapshot save`. */
  async restore(file: string): Promise<void> {
    for (const member of this.members) {
      await member.kill()
      rmSync(member.dataDir, { recursive: true })
      const cluster = `--initial-cluster ${this.#initialCluster} --initial-advertise-peer-urls ${member.peerUrl}`
      const tool = toolOf("etcdutl") ?? ETCDCTL
      run(`${tool} snapshot restore ${file} --name ${member.name} --data-dir ${member.dataDir} ${cluster}`)
    }
    for (const member of this.members) member.start()
    await this.healthy()
  }

  async close(): Promise<void> {
    await Promise.all(this.members.map((member) => member.kill()))
    rmSync(this.dir, { recursive: true, force: true })
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  get #initialCluster(): string {
    return this.members.map(({ name, peerUrl }) => `${name}=${peerUrl}`).join(",")
  }

  #tlsFlags(): string[] {
    if (!this.#options.tls) return []
    const { dir, files } = this
    const create = (name: string, rest: string) =>
      run(
        `openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout ${dir}/${name}.key -out ${dir}/${name}.pem ${rest}`,
      )
    const signed = `-CA ${files.ca} -CAkey ${dir}/ca.key -addext basicConstraints=CA:FALSE`
    const addresses = this.members.map(({ place }) => `IP:${place.address}`).join(",")
    create("ca", "-subj /CN=authority")
    create("server", `-subj /O=etcd ${signed} -addext subjectAltName=${addresses}`)
    // With authentication, the gateway refuses a certificate that has a common name.
    create("client", `-subj /O=ovl ${signed}`)
    create("named", `-subj /CN=ovl ${signed}`)
    const mutual = this.#options.tls === "mutual" ? ["--client-cert-auth", `--trusted-ca-file=${files.ca}`] : []
    return [`--cert-file=${dir}/server.pem`, `--key-file=${dir}/server.key`, ...mutual]
  }

  async #enableAuth(): Promise<void> {
    await this.ctl(["user", "add", ROOT_LOGIN])
    await this.ctl(["user", "add", `${ETCD_LOGIN.name}:${ETCD_LOGIN.password}`])
    await this.ctl("role add ovl")
    await this.ctl("role grant-permission ovl --prefix readwrite /ovl")
    await this.ctl("user grant-role ovl ovl")
    await this.ctl("auth enable")
  }
}

/** Below the kernel's ephemeral ports, so that no connection takes it before etcd listens. */
let nextPort = 20_000 + ((process.pid * 61) % 10_000)

function freePort(): number {
  for (;;) {
    const port = nextPort++
    try {
      Bun.listen({ hostname: "127.0.0.1", port, socket: { data: () => {} } }).stop(true)
      return port
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== "EADDRINUSE") throw error
    }
  }
}
