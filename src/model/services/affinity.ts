/**
 * Affinity: the kernel hashes a client's address to a bucket, and each bucket has a member. Nothing is stored for a
 * client.
 */

export const AFFINITY_BUCKETS = 1_024
/**
 * The seed of the address hash. It is the same on every node, so that a client gets the same member through any node.
 */
export const AFFINITY_SEED = 0x6f766c

/**
 * Assigns a member to each bucket by rendezvous hashing: when a member comes or goes, only its own buckets change. A
 * bucket's member also wins that bucket in any subset of the members that includes it.
 */
export function bucketsOf<T>(members: readonly T[], keyOf: (member: T) => string): T[] {
  const hashes = members.map((member) => hashOf(keyOf(member)))
  return Array.from({ length: members.length > 0 ? AFFINITY_BUCKETS : 0 }, (_, bucket) => {
    const salt = mixed(bucket)
    let winner = 0
    let highest = -1
    for (let at = 0; at < hashes.length; at++) {
      const weight = mixed(hashes[at]! ^ salt)
      if (weight <= highest) continue
      winner = at
      highest = weight
    }
    return members[winner]!
  })
}

function hashOf(key: string): number {
  return [...key].reduce((hash, character) => mixed(hash ^ character.charCodeAt(0)), 0)
}

/** Mixes the bits of a 32-bit value for hashing, with the finaliser of MurmurHash3. */
function mixed(value: number): number {
  const first = Math.imul(value ^ (value >>> 16), 0x85ebca6b)
  const second = Math.imul(first ^ (first >>> 13), 0xc2b2ae35)
  return (second ^ (second >>> 16)) >>> 0
}
