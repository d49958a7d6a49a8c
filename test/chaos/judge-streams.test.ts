import { expect, test } from "bun:test"
import { type FollowedBatch, judgeStreams } from "./judge-streams.ts"

const batch = (revision: number, ...networks: [string, string | null][]): FollowedBatch => ({
  revision,
  snapshot: false,
  networks: networks.map(([id, name]) => ({ id, name })),
})
const snapshot = (revision: number, ...ids: string[]): FollowedBatch => ({
  ...batch(revision, ...ids.map((id) => [id, `net-${id}`] as [string, string])),
  snapshot: true,
})

const right = [snapshot(5), batch(6, ["a", "net-a"]), batch(7), batch(9, ["b", "net-b"]), batch(10, ["a", null])]

test("ascending revisions pass; a resumed stream may repeat only its position", () => {
  expect(judgeStreams([right, [...right.slice(0, 3), batch(7), ...right.slice(3)]], ["a", "b"], ["b"])).toEqual([])
})

test("a repeated revision, or one after a later one, is a violation", () => {
  expect(judgeStreams([[...right, right.at(-1)!]], ["a", "b"], ["b"])).toContain(
    "follower 1: revision 10 came after 10",
  )
  const swapped = [snapshot(5), batch(9, ["b", "net-b"]), batch(6, ["a", "net-a"])]
  expect(judgeStreams([swapped], ["a", "b"], ["a", "b"])).toContain("follower 1: revision 6 came after 9")
})

test("a revision that only other followers received is missing", () => {
  const short = right.filter(({ revision }) => revision !== 9)
  expect(judgeStreams([right, short], ["a"], ["b"])).toContain("follower 2: revision 9 is missing")
})

test("different changes for one revision, and a final state that differs from the cluster, are violations", () => {
  const other = [snapshot(5), batch(6, ["c", "net-c"])]
  const found = judgeStreams([right, other], ["a", "b"], ["b"])
  expect(found).toContain("follower 2: revision 6 has different changes for two followers")
  expect(found).toContain("follower 2: at the end it has c, the cluster b")
})

test("a snapshot within a stream replaces the changes before it", () => {
  expect(judgeStreams([[snapshot(5), batch(6, ["a", "net-a"]), snapshot(10, "b")]], ["a", "b", "x"], ["b"])).toEqual([])
})
