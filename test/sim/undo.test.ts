/**
 * A seeded life of three servers: random changes by two tenants, undos, new leaders, restarts, followers that lag, and
 * a leader that records nothing. The servers' real transactions run over a scripted consensus. `SEED=N` draws other lives.
 */
import { expect, test } from "bun:test"
import { OvlError } from "../../src/base/errors.ts"
import { silentLog } from "../../src/base/log.ts"
import { VERSION } from "../../src/base/version.ts"
import { applyFile } from "../../src/cluster/apply/apply.ts"
import { type LocalCluster, openCluster } from "../../src/cluster/local-cluster.ts"
import { systemRandom } from "../../src/linux/runtime/system-clock.ts"
import type { ApplyRequest } from "../../src/model/file/apply.ts"
import type { Point } from "../../src/model/history/change.ts"
import { newCluster, PassingClock, SERVER_ID } from "../contract/cluster-harness.ts"
import { entriesOf, olderLeader, pastFile, presentFile, runUndo } from "../contract/history-fixture.ts"
import { ScriptedCluster, type ScriptedMember } from "../contract/scripted-consensus.ts"
import { SERVER_IDS } from "../contract/scripted-servers.ts"
import { SEED } from "../support/seed.ts"
import { SeededRandom } from "../support/seeded-random.ts"

const LIVES = 2
const EVENTS = 80
const TENANTS = ["default", "acme"]
const NETWORKS = ["red", "green", "blue"]
const NAMES = ["web", "db", "cache"]

/** The file that a tenant had at a point, and how many changes without a record had been made until then. */
interface Snapshot {
  tenant: string
  at: Point
  file: string
  unrecorded: number
}

class Life {
  readonly counts = { undos: 0, exact: 0, refused: 0 }
  readonly #clock = new PassingClock()
  readonly #consensus = new ScriptedCluster()
  readonly #members = SERVER_IDS.map((id) => this.#consensus.add(id, this.#clock))
  readonly #snapshots: Snapshot[] = []
  #clusters: LocalCluster[] = []
  #leader = 0
  #unrecorded = 0

  constructor(
    private readonly random: SeededRandom,
    private readonly hasOlderLeader: boolean,
  ) {}

  get #cluster(): LocalCluster {
    return this.#clusters[this.#leader]!
  }

  async run(): Promise<void> {
    this.#consensus.lead(SERVER_ID)
    const first = await newCluster(this.#members[0]!.engine, this.#clock)
    await first.updateNode({ id: SERVER_ID, facts: { version: VERSION } })
    await first.createTenant({ name: "acme" })
    first.close()
    for (const member of this.#members) member.catchUp()
    this.#clusters = this.#members.map((member) => this.#open(member))
    for (let n = 0; n < EVENTS; n++) await this.#event()
    for (const snapshot of this.#snapshots) await this.#check(snapshot)
    for (const cluster of this.#clusters) cluster.close()
    for (const { engine } of this.#members) await engine.close()
  }

  #open({ engine: store, replication, nodeId: self }: ScriptedMember): LocalCluster {
    return openCluster({ store, replication, self, clock: this.#clock, random: systemRandom, log: silentLog })
  }

  async #event(): Promise<void> {
    const { random } = this
    const tenant = random.pick(TENANTS)
    const file = await presentFile(this.#cluster, tenant)
    const newest = await this.#newest(tenant)
    const at = new Date(this.#clock.now()).toISOString()
    this.#snapshots.push({ tenant, at, file, unrecorded: this.#unrecorded })
    this.#clock.advance(1_000)
    const kind = random.below(100)
    if (kind < 12) this.#serverEvent()
    else if (kind < 27) await this.#undo(tenant)
    else if (kind < 31 && this.hasOlderLeader) await this.#changeWithoutRecord(tenant)
    else await this.#change(tenant).catch(ignoreRefusal)
    if ((await this.#newest(tenant)) > newest)
      this.#snapshots.push({ tenant, at: newest + 1, file, unrecorded: this.#unrecorded })
    this.#clock.advance(1_000)
  }

  async #newest(tenant: string): Promise<number> {
    return (await entriesOf(this.#cluster, tenant)).findLast(({ change }) => change !== null)?.change ?? 0
  }

  #serverEvent(): void {
    const { random } = this
    const index = random.below(this.#members.length)
    const member = this.#members[index]!
    const kind = random.pick(["lead", "restart", "lag"])
    if (kind === "lag") member.behind = index !== this.#leader
    if (kind === "restart") {
      this.#clusters[index]!.close()
      this.#clusters[index] = this.#open(member)
    }
    if (kind !== "lead") return
    member.behind = false
    this.#leader = index
    this.#consensus.lead(member.nodeId)
  }

  /** The undo of the newest change restores the file from before it. That of an earlier one must at least work. */
  async #undo(tenant: string): Promise<void> {
    const entries = await entriesOf(this.#cluster, tenant)
    const offered = entries.filter(({ undo }) => undo !== null)
    const entry = this.random.happens(0.6) ? offered.at(-1) : this.random.sample(offered, 1)[0]
    if (!entry) return
    const before = await pastFile(this.#cluster, entry.change!, tenant)
    const isDone = await runUndo(this.#cluster, entry.undo!).then(() => true, ignoreTakenValue)
    if (!isDone || entry !== entries.at(-1)) return
    expect(await presentFile(this.#cluster, tenant), entry.undo!).toBe(before)
    this.counts.undos++
  }

  async #changeWithoutRecord(tenant: string): Promise<void> {
    const older = olderLeader(this.#cluster, this.#members[this.#leader]!.engine, this.#clock)
    await applyFile(older, { ...this.#drawFile(), tenant }, () => undefined).catch(ignoreRefusal)
    this.#unrecorded++
  }

  async #change(tenant: string): Promise<unknown> {
    const { random } = this
    const cluster = this.#cluster
    const clusterState = cluster.storedClusterState().of(tenant)
    const any = (plural: "networks" | "rules" | "routes" | "services" | "names") =>
      random.sample([...clusterState.records(plural).keys()], 1)[0] ?? "none"
    const networkId = any("networks")
    const name = random.pick(NAMES)
    const port = `${random.whole(80, 82)}`
    return random.pick<() => Promise<unknown>>([
      () => cluster.createNetwork({ name: random.pick(NETWORKS), tenant }),
      () => cluster.updateNetwork({ id: networkId, closed: random.happens(0.5), labels: { team: name } }),
      () => cluster.removeNetwork({ id: networkId, force: random.happens(0.7) }),
      () => cluster.addRule({ networkId, from: name, to: random.pick(NAMES), ports: [port] }),
      () => cluster.removeRule({ id: any("rules") }),
      () => cluster.addRoute({ networkId, to: `192.0.2.${port}`, via: name }),
      () => cluster.removeRoute({ id: any("routes") }),
      () => cluster.addName({ networkId, name: `*.${name}.lan`, to: [name] }),
      () => cluster.removeName({ id: any("names") }),
      () => cluster.createService({ networkId, name, ports: [port] }),
      () => cluster.updateService({ id: any("services"), ports: [port], select: name }),
      () => cluster.removeService({ id: any("services") }),
      () => cluster.applyFile({ ...this.#drawFile(), tenant }),
      () => cluster.applyFile({ ...this.#drawFile(), tenant }),
    ])()
  }

  #drawFile(): ApplyRequest {
    const { random } = this
    const some = () => random.sample(NAMES, random.below(3))
    const entry = () => ({
      closed: random.happens(0.5),
      mtu: random.happens(0.2) ? 1_300 : undefined,
      rules: some().map((from) => ({ from, to: "db" })),
      routes: some().map((via, n) => ({ to: `198.51.100.${n + 1}`, via })),
      services: Object.fromEntries(some().map((name) => [name, { port: random.whole(80, 82) }])),
      names: Object.fromEntries(some().map((name) => [name, { forward: `192.0.2.${random.whole(1, 2)}` }])),
    })
    const networks = Object.fromEntries(random.sample(NETWORKS, random.below(3)).map((name) => [name, entry()]))
    return { name: "shop", networks, adopt: true, prune: random.happens(0.7) }
  }

  /** Any server gives exactly the file of that time. Only a change without a record allows a refusal instead. */
  async #check({ tenant, at, file, unrecorded }: Snapshot): Promise<void> {
    const answer = await pastFile(this.random.pick(this.#clusters), at, tenant).catch((error) => {
      const isNearGap = typeof at === "string" ? this.#unrecorded > 0 : this.#unrecorded > unrecorded
      if (isNearGap && error instanceof OvlError && error.code === "history_missing") return null
      throw error
    })
    if (answer !== null) expect(answer, `${tenant} at ${at}`).toBe(file)
    this.counts[answer === null ? "refused" : "exact"]++
  }
}

function ignoreRefusal(error: unknown): void {
  if (!(error instanceof OvlError) || !["not_found", "conflict"].includes(error.kind)) throw error
}

/** A later network of any tenant may have got the VNI of a removed one. */
function ignoreTakenValue(error: unknown): false {
  if (error instanceof OvlError && error.code === "vni_taken") return false
  throw error
}

test.each([false, true])(
  "export --at gives the file of each change and time, and an undo restores it (older leader: %p)",
  async (hasOlderLeader) => {
    const totals = { undos: 0, exact: 0, refused: 0 }
    for (let n = 0; n < LIVES; n++) {
      const life = new Life(new SeededRandom(SEED * 1_000 + n), hasOlderLeader)
      await life.run()
      for (const key of ["undos", "exact", "refused"] as const) totals[key] += life.counts[key]
    }
    const seen = { undos: totals.undos > 0, exact: totals.exact > 0, refused: totals.refused > 0 }
    expect(seen).toEqual({ undos: true, exact: true, refused: hasOlderLeader })
  },
)
