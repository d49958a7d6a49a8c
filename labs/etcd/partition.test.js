// ovl lab run labs/etcd.yaml --in client -- bun test --cwd labs/etcd
import { expect, test } from "bun:test"
import { $ } from "bun"

const key = btoa("colour")
const post = (url, body, headers) => fetch(url, { method: "POST", body: JSON.stringify(body), headers })

/** Returns whether the member answers. Each attempt has a second, and an election takes several. */
async function succeeds(member, call, body, attempts = 30) {
  const { ok } = await post(`http://${member}:2379/v3/kv/${call}`, body, { "Grpc-Timeout": "1S" })
  return ok || (attempts > 1 && succeeds(member, call, body, attempts - 1))
}

test("a watch on a member without a majority stays connected, and gets the write that it has missed", async () => {
  const watch = await post("http://e1:2379/v3/watch", { create_request: { key } })

  await $`ovl lab partition e1 e2,e3`
  expect(await succeeds("e2", "put", { key, value: btoa("blue") })).toBe(true)
  expect(await succeeds("e1", "range", { key }, 1)).toBe(false)

  await $`ovl lab heal`
  let events = ""
  for await (const chunk of watch.body) {
    events += Buffer.from(chunk)
    if (events.includes(btoa("blue"))) break
  }
  expect(events).toContain(btoa("blue"))
}, 120_000)
