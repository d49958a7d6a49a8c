/** Many links deleted at once, on the real kernel. */
import { expect, test } from "bun:test"
import { deleteLinks, deleteLinksInBackground } from "../../src/kernel/apply/delete-links.ts"
import { describeAsRoot } from "../support/needs.ts"
import { hostsOfGroup, type TestHost } from "../support/host.ts"

describeAsRoot("deleteLinks", () => {
  const startHost = hostsOfGroup()
  const linksOf = (place: TestHost) => place.json<{ ifname: string }[]>("ip -j link").map((link) => link.ifname)

  async function make(label: string): Promise<TestHost> {
    const place = await startHost(label)
    for (const n of [0, 1, 2]) place.run(`ip link add a${n} type veth peer name b${n}`)
    return place
  }

  test("deletes exactly the given links; missing ones are ignored", async () => {
    const one = await make("one")
    const other = await make("other")
    const refusals = deleteLinks([
      { socket: one.socket, names: ["a0", "a1", "nothing"] },
      { socket: other.socket, names: ["nothing"] },
    ])
    expect(refusals).toEqual([null, null])
    expect(linksOf(one)).toEqual(["lo", "b2", "a2"])
    expect(linksOf(other)).toHaveLength(7)
  })

  test("in the background, the links are deleted after the call has returned", async () => {
    const place = await make("background")
    const deleted = deleteLinksInBackground(["a0", "a1", "nothing"].map((name) => ({ ns: place.netns, name })))
    expect(linksOf(place)).toHaveLength(7)
    await deleted
    expect(linksOf(place)).toEqual(["lo", "b2", "a2"])
  })

  test("reports a refusal by namespace, deletes the others, and works again afterwards", async () => {
    const one = await make("third")
    const other = await make("fourth")
    // The loopback device cannot be deleted, nor a group that it is in.
    const refusals = deleteLinks([
      { socket: one.socket, names: ["a0", "lo"] },
      { socket: other.socket, names: ["a0", "a1"] },
    ])
    expect(refusals.map((one) => one?.errnoName ?? null)).toEqual(["EOPNOTSUPP", null])
    expect(linksOf(other)).toEqual(["lo", "b2", "a2"])
    expect(deleteLinks([{ socket: one.socket, names: ["a1"] }])).toEqual([null])
    expect(linksOf(one)).toEqual(["lo", "b0", "a0", "b2", "a2"])
  })
})
