/** Checks the change streams that several followers received. */

/** One batch of changes as a follower printed it. */
export interface FollowedBatch {
  revision: number
  snapshot: boolean
  /** `name` is null for a removed network. */
  networks: { id: string; name: string | null }[]
}

/**
 * `created`: networks whose creation was acknowledged; `final`: those that exist at the end. A snapshot within a stream is
 * allowed, as the history of a server is bounded. It must not regress, and replaces the changes before it.
 */
export function judgeStreams(
  followers: readonly (readonly FollowedBatch[])[],
  created: readonly string[],
  final: readonly string[],
): string[] {
  const known = new Map<number, string>()
  const violations = followers.flatMap((batches, number) => {
    const violation = (why: string) => `follower ${number + 1}: ${why}`
    return [...order(batches), ...agreement(batches, known), ...completeness(batches, created, final)].map(violation)
  })
  return [...violations, ...gaps(followers, known)]
}

/** Revisions ascend, each occurs once. */
function order(batches: readonly FollowedBatch[]): string[] {
  const found: string[] = []
  let last = 0
  for (const { revision, snapshot, networks } of batches) {
    // A batch without changes may repeat the revision at which a stream resumes.
    const hasChanges = networks.length > 0 && !snapshot
    if (revision < last || (hasChanges && revision === last)) found.push(`revision ${revision} came after ${last}`)
    last = Math.max(last, revision)
  }
  return found
}

const textOf = ({ networks }: FollowedBatch) =>
  networks
    .map(({ id, name }) => `${id} ${name}`)
    .sort()
    .join()

/** A revision has the same changes for all followers. */
function agreement(batches: readonly FollowedBatch[], known: Map<number, string>): string[] {
  const found: string[] = []
  for (const batch of batches) {
    if (batch.snapshot || batch.networks.length === 0) continue
    const other = known.get(batch.revision)
    if (other === undefined) known.set(batch.revision, textOf(batch))
    else if (other !== textOf(batch)) found.push(`revision ${batch.revision} has different changes for two followers`)
  }
  return found
}

/** Every acknowledged network was received, and the networks left at the end are those of the cluster. */
function completeness(
  batches: readonly FollowedBatch[],
  created: readonly string[],
  final: readonly string[],
): string[] {
  const present = new Set<string>()
  const seen = new Set<string>()
  for (const { snapshot, networks } of batches) {
    if (snapshot) present.clear()
    for (const { id, name } of networks) {
      if (name === null) present.delete(id)
      else present.add(id)
      seen.add(id)
    }
  }
  const found: string[] = []
  const rebased = batches.slice(1).some(({ snapshot }) => snapshot)
  const missed = created.filter((id) => !seen.has(id))
  if (missed.length > 0 && !rebased) found.push(`${missed.length} created networks were never received: ${missed[0]}`)
  const ours = [...present].sort().join(" ")
  const theirs = [...final].sort().join(" ")
  if (ours !== theirs) found.push(`at the end it has ${ours}, the cluster ${theirs}`)
  return found
}

/** A revision that one follower received is in every stream that passes it. */
function gaps(followers: readonly (readonly FollowedBatch[])[], known: ReadonlyMap<number, string>): string[] {
  const found: string[] = []
  for (const [number, batches] of followers.entries()) {
    const own = new Set(batches.map(({ revision }) => revision))
    for (const revision of known.keys()) {
      if (own.has(revision)) continue
      const after = batches.findIndex((batch) => batch.revision > revision)
      if (after > 0 && !batches[after]!.snapshot) found.push(`follower ${number + 1}: revision ${revision} is missing`)
    }
  }
  return found
}
