/** Which version leads during the faults of a mixed cluster. */
import { expect, test } from "bun:test"
import type { ClusterUnderTest, Member } from "./cluster-under-test.ts"
import { runNemesis } from "./nemesis.ts"

/** Four rounds without faults on members of which those named `old` run the release. The first member leads at first. */
async function fourRounds(names: string[], canTransfer = true) {
  const members = names.map((name) => ({ name, isReleased: name === "old" }) as Member)
  let leader = members[0]!
  const cluster: Pick<ClusterUnderTest, "members" | "leader" | "settled" | "transfer"> = {
    members,
    leader: async () => leader,
    settled: async () => {},
    async transfer(to) {
      if (!canTransfer) throw new Error("refused")
      leader = to
    },
  }
  const leaders: string[] = []
  const say = (line: string) => void leaders.push(...(line.match(/\w+(?= leads)/) ?? []))
  const rounds = Array.from({ length: 4 }, () => ({ faults: [], holdMs: 0, restMs: 0 }))
  const { neverLed } = await runNemesis({ cluster: cluster as ClusterUnderTest, rounds, say })
  return { leaders: leaders.join(" "), neverLed }
}

test("the version that has not led gets the second half of the rounds", async () => {
  expect(await fourRounds(["new", "old", "new"])).toEqual({ leaders: "new new old old", neverLed: [] })
  expect(await fourRounds(["old", "new"])).toEqual({ leaders: "old old new new", neverLed: [] })
})

test("a version that cannot get the leadership is reported", async () => {
  expect(await fourRounds(["new", "old"], false)).toEqual({ leaders: "new new new new", neverLed: ["the release"] })
})

test("a cluster of one version keeps its leader", async () => {
  expect(await fourRounds(["one", "two"])).toEqual({ leaders: "one one one one", neverLed: [] })
})
