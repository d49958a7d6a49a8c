/**
 * Cuts the power at random positions of a recording and checks the disk images against the guarantees at that moment.
 *
 * Positions right after an answer, during a write, before a flush, and around a change of the data format are drawn more often, as they are the critical ones.
 */
import { rmSync } from "node:fs"
import { join } from "node:path"
import { scratchDirectory } from "../support/host.ts"
import { SeededRandom } from "../support/seeded-random.ts"
import { type CheckImage, CheckerPool, type Finding } from "./checker-pool.ts"
import { eachFile, writeDataDirectory } from "./data-directory.ts"
import { type JournalEvent, InvalidRecording, STORE_FILES, type StoreFile } from "./journal.ts"
import { LOSS_RATES, type Losses, PowerCutDisk } from "./power-cut-disk.ts"
import { type BrokenGuarantee, Guarantees } from "./guarantees.ts"
import type { Recording } from "./recording.ts"

/**
 * `sound`: all guarantees hold. `unborn`: the first flush of the file had not ended, nothing was acknowledged, and the store
 * does not open. `lost`: an acknowledged or visible change is missing. `foreign`: a client finds a state that never existed.
 * `inconsistent`: log and state contradict each other. `refused`: the store does not open. `deadly`: the checker
 * crashed, at this image or because of an earlier one.
 */
export type Verdict = "sound" | "unborn" | "lost" | "foreign" | "inconsistent" | "refused" | "deadly"

export interface Judgement {
  verdict: Verdict
  /** The problems, a line each. */
  what: string[]
}

export interface Summary {
  images: number
  verdicts: Record<Verdict, number>
  losses: Losses
  /** Number of different states, by their last entry, and of different logs. */
  states: number
  logs: number
  /** Images with entries that only the write-ahead file has, and with a torn record in it. */
  recovered: number
  tornTails: number
  /** The first images of each verdict but `sound`. */
  examples: string[]
}

type Found = Readonly<Record<number, string>>

interface Cut {
  position: number
  member: number
}

const EXAMPLES = 3
/** Events before and after a truncation of the write-ahead file that include the commit which changes the format. */
const FORMAT_CHANGE_EVENTS = 24

/** Throws `InvalidRecording` if the recorded writes do not result in the actual files. */
export async function judge(recording: Recording, images: number, seed: number): Promise<Summary> {
  const { path, remove } = scratchDirectory()
  const checkers = new CheckerPool(path, recording.members.get(1)!.files)
  try {
    return await new PowerCutJudge(recording, new SeededRandom(seed), path, checkers).run(images)
  } finally {
    checkers.close()
    remove()
  }
}

class PowerCutJudge {
  readonly #recording: Recording
  readonly #random: SeededRandom
  readonly #directory: string
  readonly #checkers: CheckerPool
  readonly #disks = new Map<number, Record<StoreFile, PowerCutDisk>>()
  readonly #guarantees: Guarantees
  readonly #states = new Set<number>()
  readonly #logs = new Set<number>()
  readonly #summary: Summary = {
    images: 0,
    verdicts: { sound: 0, unborn: 0, lost: 0, foreign: 0, inconsistent: 0, refused: 0, deadly: 0 },
    losses: { kept: 0, dropped: 0, torn: 0 },
    states: 0,
    logs: 0,
    recovered: 0,
    tornTails: 0,
    examples: [],
  }

  constructor(recording: Recording, random: SeededRandom, directory: string, checkers: CheckerPool) {
    this.#recording = recording
    this.#random = random
    this.#directory = directory
    this.#checkers = checkers
    this.#guarantees = new Guarantees(recording.history)
    for (const member of recording.members.keys())
      this.#disks.set(
        member,
        eachFile(() => new PowerCutDisk()),
      )
  }

  async run(images: number): Promise<Summary> {
    const { events, members } = this.#recording
    const cuts = cutsIn(events, [...members.keys()], images, this.#random.fork("cuts"))
    const running: Promise<void>[] = []
    let next = 0
    for (const [position, event] of events.entries()) {
      if ("text" in event) this.#guarantees.take(event)
      else this.#disks.get(event.member)![event.file].take(event, position)
      for (; cuts[next]?.position === position; next++)
        running.push(this.#try(cuts[next]!, await this.#checkers.free()))
    }
    await Promise.all(running)
    this.#compareFiles()
    return this.#summary
  }

  async #try({ position, member }: Cut, check: CheckImage): Promise<void> {
    const number = ++this.#summary.images
    const rates = this.#random.pick(LOSS_RATES)
    const disks = this.#disks.get(member)!
    const images = eachFile((file) => disks[file].image(rates, this.#random))
    const losses: Losses = { kept: 0, dropped: 0, torn: 0 }
    for (const name of ["kept", "dropped", "torn"] as const) {
      for (const file of STORE_FILES) losses[name] += images[file].losses[name]
      this.#summary.losses[name] += losses[name]
    }
    const dir = join(this.#directory, `${number}`)
    writeDataDirectory(
      dir,
      eachFile((file) => images[file].bytes),
    )
    const { nodeId: self, votesAfter } = this.#recording.members.get(member)!
    const hasGuarantees = this.#guarantees.requested > votesAfter
    const guaranteed = hasGuarantees ? this.#guarantees.now() : () => []
    const isUnborn = !hasGuarantees && disks["data.mdb"].isNeverFlushed
    const finding = await check({ dir, self, joined: votesAfter > 0 })
    rmSync(dir, { recursive: true, force: true })
    const where = `image ${number}: power of server ${member} cut after event ${position}, ${lossText(losses)}`
    this.#count(finding, judgementOf(finding, guaranteed, isUnborn), where)
  }

  #count(finding: Finding, { verdict, what }: Judgement, where: string): void {
    const { verdicts, examples } = this.#summary
    if (verdicts[verdict]++ < EXAMPLES && verdict !== "sound") examples.push(`${verdict}: ${where}: ${what.join("; ")}`)
    if (!("report" in finding)) return
    const { applied, last, writeAhead } = finding.report
    if (writeAhead.entries > 0) this.#summary.recovered++
    if (writeAhead.isTorn) this.#summary.tornTails++
    this.#summary.states = this.#states.add(applied).size
    this.#summary.logs = this.#logs.add(last).size
  }

  /** Proves that the recording is complete: the recorded writes result in the actual files. */
  #compareFiles(): void {
    for (const [member, { files }] of this.#recording.members)
      for (const file of STORE_FILES)
        if (Buffer.compare(this.#disks.get(member)![file].whole(), files[file]) !== 0)
          throw new InvalidRecording(`${file} of server ${member} differs from the recorded writes`)
  }
}

function lossText({ kept, dropped, torn }: Losses): string {
  return `${kept + dropped + torn} unflushed writes (${kept} kept, ${dropped} dropped, ${torn} torn)`
}

function judgementOf(finding: Finding, guaranteed: (found: Found) => BrokenGuarantee[], isUnborn: boolean): Judgement {
  if ("died" in finding) return { verdict: "deadly", what: [finding.died] }
  if ("refused" in finding) return { verdict: isUnborn ? "unborn" : "refused", what: [finding.refused] }
  const { problems, clients } = finding.report
  if (problems.length > 0) return { verdict: "inconsistent", what: problems }
  const broken = guaranteed(clients)
  const worst = broken.find(({ breach }) => breach === "foreign") ?? broken[0]
  return { verdict: worst?.breach ?? "sound", what: broken.map(({ what }) => what) }
}

/** Sorted by position. */
function cutsIn(events: readonly JournalEvent[], members: number[], count: number, random: SeededRandom): Cut[] {
  const positions = [...events.keys()]
  const answers = positions.filter((position) => events[position]!.kind === "answer")
  const writes = positions.filter((position) => events[position]!.kind === "write")
  const flushes = positions.filter((position) => events[position]!.kind === "sync")
  const formatChanges = positions
    .filter((position) => events[position]!.kind === "truncate")
    .flatMap((position) =>
      positions.slice(Math.max(0, position - FORMAT_CHANGE_EVENTS), position + FORMAT_CHANGE_EVENTS),
    )
  if (answers.length === 0 || writes.length === 0 || flushes.length === 0)
    throw new InvalidRecording("the recording is empty")
  const cuts = Array.from({ length: count }, () => ({
    position: random.pick(random.pick([positions, answers, writes, flushes, formatChanges])),
    member: random.pick(members),
  }))
  return cuts.sort((a, b) => a.position - b.position)
}
