import { expect, test } from "bun:test"
import { ADMINISTRATORS, Shares } from "./shares.ts"

function takeAll(shares: Shares, share: string): (() => void)[] {
  const releases: (() => void)[] = []
  while (shares.admits(share)) releases.push(shares.take(share))
  return releases
}

test.each(["acme", ADMINISTRATORS])("alone, %j has the whole limit and no more", (share) => {
  expect(takeAll(new Shares(64), share)).toHaveLength(64)
})

test("each further tenant gets half of what is left of the reserve, and administrators their part after all", () => {
  const shares = new Shares(64)
  const taken = [..."abcdefgh", ADMINISTRATORS].map((share) => takeAll(shares, share))
  expect(taken.map(({ length }) => length)).toEqual([64, 16, 8, 4, 2, 1, 1, 0, 16])
  for (const release of taken.flat()) release()
  expect([shares.total, takeAll(shares, "h").length]).toEqual([0, 64])
})

test("a tenant does not wait behind another one's queue, which is served in order", async () => {
  const shares = new Shares(4)
  const held = takeAll(shares, "acme")
  const served: string[] = []
  const request = async (share: string, name: string) => {
    const release = await shares.acquire(share)
    served.push(name)
    release()
  }
  const queued = [request("acme", "first"), request("acme", "second")]
  await request("blue", "blue")
  expect([served, shares.waiting("acme")]).toEqual([["blue"], 2])
  held[0]!()
  await Promise.all(queued)
  expect([served, shares.total]).toEqual([["blue", "first", "second"], 3])
})
