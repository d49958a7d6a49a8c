/** Tests that a router's set of servers makes room for new ones. */
import { expect, test } from "bun:test"
import { CONTACTS_MAX, pollContacts } from "../../src/kernel/routing/router-contacts.ts"
import { TestHost } from "../support/host.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../support/needs.ts"

describeUnless(NOT_ROOT, notInstalled("nft"))("a router whose set of servers is full", () => {
  test("forgets those that answered longest ago, unless a workload is asking them", async () => {
    const host = await TestHost.start("router")
    try {
      const server = (number: number) => `192.0.2.${number} . tcp . 80`
      const answers = Array.from({ length: CONTACTS_MAX }, (_, at) => `${server(at)} expires ${60 + at}m`)
      const set = (name: string, timeout: string, elements: string) =>
        `add set inet ovl ${name} { type ipv4_addr . inet_proto . inet_service; flags dynamic; timeout ${timeout};
          size ${CONTACTS_MAX}; elements = { ${elements} }; }`
      const sets = [set("answered4", "1d", answers.join()), set("asked4", "30s", server(0))]
      host.run(["nft", ["add table inet ovl", ...sets].join("\n")])
      const read = () => new Map(pollContacts(`/proc/self/fd/${host.fd}`, 4).map((each) => [each.to, each.askedAgoMs]))
      read()
      const contacts = read()
      expect({
        asked: contacts.get("192.0.2.0"),
        hasOldest: contacts.has("192.0.2.1"),
        hasNewest: contacts.has("192.0.2.255"),
      }).toEqual({ asked: expect.any(Number), hasOldest: false, hasNewest: true })
    } finally {
      await host.close()
    }
  })
})
