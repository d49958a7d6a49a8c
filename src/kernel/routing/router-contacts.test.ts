import { expect, test } from "bun:test"
import { CONTACTS_MAX, contactsOf } from "./router-contacts.ts"

const server = (host: number) => ({ key: Buffer.from([192, 0, 2, host, 6, 0, 0, 0, 0, 80, 0, 0]), agoMs: 1_000 })

test.each([
  [CONTACTS_MAX - 1, 1_000],
  [CONTACTS_MAX, null],
])("a router that remembers %d servers reports the age of an attempt as %p", (length, askedAgoMs) => {
  const answers = Array.from({ length }, (_, host) => server(host))
  expect(contactsOf(answers, [server(0)])[0]).toMatchObject({ to: "192.0.2.0", port: 80, askedAgoMs })
})
