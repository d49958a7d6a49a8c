/** Reading keys by Consul's API: single keys, listings and blocking queries. */
import { expect, test } from "bun:test"
import { openFixture, rawRequest } from "./api-fixture.ts"
import { untilNoWaiters, onBothRoles, waitingFor } from "./api-kv.ts"

onBothRoles("Consul KV, reading", (kv) => {
  test("one key: index in header and body, exact flags", async () => {
    await kv.ask("PUT", "/v1/kv/foo?flags=16210313421097356768", "bar")
    const answer = await kv.ask("GET", "/v1/kv/foo")
    const at = answer.headers.get("x-consul-index")
    expect(await answer.text()).toBe(
      `[{"CreateIndex":${at},"ModifyIndex":${at},"LockIndex":0,"Key":"foo","Flags":16210313421097356768,"Value":"YmFy"}]`,
    )
    expect(answer.headers.get("content-type")).toBe("application/json")
    expect(answer.headers.get("x-consul-knownleader")).toBe("true")
    expect(answer.headers.get("x-consul-lastcontact")).toBe("0")
    expect(Number(at)).toBeGreaterThan(1)
  })

  test("a missing key is 404 without body, with the index of the last KV change", async () => {
    await kv.ask("PUT", "/v1/kv/last", "1")
    const last = (await kv.entry("last")).ModifyIndex
    await kv.fixture.client.createToken()
    const answer = await kv.ask("GET", "/v1/kv/missing")
    expect([answer.status, await answer.text()]).toEqual([404, ""])
    expect(answer.headers.get("x-consul-index")).toBe(String(last))
  })

  test("a missing key name", async () => {
    expect(await kv.text("GET", "/v1/kv/")).toBe("400 Missing key name")
    expect(await kv.text("PUT", "/v1/kv/", "x")).toBe("400 Missing key name")
    expect(await kv.text("DELETE", "/v1/kv/")).toBe("400 Missing key name")
  })

  test("recurse lists by byte prefix in byte order, with the index of the prefix", async () => {
    await kv.fresh()
    for (const key of ["a/foo", "a/foobar", "a/foo/1", "b"]) await kv.ask("PUT", `/v1/kv/${key}`, key)
    const answer = await kv.ask("GET", "/v1/kv/a/foo?recurse=false")
    const keys = ((await answer.json()) as { Key: string }[]).map(({ Key }) => Key)
    expect(keys).toEqual(["a/foo", "a/foo/1", "a/foobar"])
    expect(answer.headers.get("x-consul-index")).toBe(String((await kv.entry("a/foo/1")).ModifyIndex))
    expect(await kv.text("GET", "/v1/kv/none?recurse")).toBe("404 ")
    const before = await kv.index("/v1/kv/a/?recurse")
    await kv.ask("DELETE", "/v1/kv/a/foobar")
    expect(await kv.index("/v1/kv/a/?recurse")).toBeGreaterThan(before)
  })

  test("keys are truncated at the separator", async () => {
    await kv.fresh()
    for (const key of ["x/a", "x/b/1", "x/b/2", "x/c--d--e"]) await kv.ask("PUT", `/v1/kv/${key}`, "1")
    expect(await kv.text("GET", "/v1/kv/x/?keys&recurse&raw")).toBe('200 ["x/a","x/b/1","x/b/2","x/c--d--e"]')
    expect(await kv.text("GET", "/v1/kv/x/?keys&separator=/")).toBe('200 ["x/a","x/b/","x/c--d--e"]')
    expect(await kv.text("GET", "/v1/kv/x/?keys&seperator=--")).toBe('200 ["x/a","x/b/1","x/b/2","x/c--"]')
    expect(await kv.text("GET", "/v1/kv/x/?keys&separator=/&seperator=-")).toBe('200 ["x/a","x/b/","x/c--d--e"]')
    expect(await kv.text("GET", "/v1/kv/x?keys&separator=/")).toBe('200 ["x/"]')
    expect(await kv.text("GET", "/v1/kv/none?keys")).toBe("404 ")
    expect(await kv.index("/v1/kv/x/?keys&separator=/")).toBe((await kv.entry("x/c--d--e")).ModifyIndex as number)
  })

  test("raw", async () => {
    const bytes = Uint8Array.from({ length: 256 }, (_, i) => i)
    await kv.ask("PUT", "/v1/kv/raw", bytes)
    const answer = await kv.ask("GET", "/v1/kv/raw?raw=0")
    expect(new Uint8Array(await answer.arrayBuffer())).toEqual(bytes)
    expect(answer.headers.get("content-type")).toBe("text/plain")
    expect(answer.headers.get("x-content-type-options")).toBe("nosniff")
    expect(answer.headers.get("content-security-policy")).toBe("sandbox")
    expect(answer.headers.get("content-length")).toBe("256")
    expect(answer.headers.get("x-consul-index")).toBe(String((await kv.entry("raw")).ModifyIndex))
    await kv.ask("PUT", "/v1/kv/raw")
    expect(await kv.text("GET", "/v1/kv/raw?raw")).toBe("200 ")
    expect(await kv.text("GET", "/v1/kv/raw-missing?raw")).toBe("404 ")
  })

  test.each([
    ["%2Fa%2Fx", "a/x"],
    ["a%2Fx%2F1", "a/x/1"],
    ["p%252Fq", "p%2Fq"],
    ["a+b", "a+b"],
    ["a%20b%3Fc%23d", "a b?c#d"],
    ["az%C3%A7uez", "azçuez"],
    ["dir/", "dir/"],
    ["a//b", "a//b"],
    ["//lead", "lead"],
    ["a..b/..c", "a..b/..c"],
  ])("the path %s is the key %s", async (path, key) => {
    await kv.fresh()
    expect(await kv.text("PUT", `/v1/kv/${path}`, "v")).toBe("200 true")
    expect((await kv.entry(path)).Key).toBe(key)
    expect(await kv.text("GET", "/v1/kv/?keys&separator=")).toContain(JSON.stringify(key))
    expect(await kv.text("DELETE", `/v1/kv/${path}`)).toBe("200 true")
    expect((await kv.ask("GET", `/v1/kv/${path}`)).status).toBe(404)
  })

  test("keys that are not UTF-8 are written, locked, read and deleted by their bytes", async () => {
    const { ID } = await (await kv.ask("PUT", "/v1/session/create")).json()
    expect(await kv.text("PUT", "/v1/kv/caf%E9?cas=0", "acute")).toBe("200 true")
    expect(await kv.text("PUT", `/v1/kv/caf%E8?acquire=${ID}`, "grave")).toBe("200 true")
    expect(await kv.text("GET", "/v1/kv/caf%E9?raw")).toBe("200 acute")
    expect(await kv.text("GET", "/v1/kv/caf?keys")).toBe('200 ["caf\ufffd","caf\ufffd"]')
    expect(await kv.text("GET", "/v1/kv/caf?keys&lossless")).toBe('200 ["caf\\udce8","caf\\udce9"]')
    const client = kv.fixture.client.kv
    expect((await client.list("caf")).entries.map(({ key }) => key)).toEqual(["caf\udce8", "caf\udce9"])
    expect(await client.keys("caf", { after: "caf\udce8" })).toEqual(["caf\udce9"])
    expect((await client.get("caf\udce8")).entry).toMatchObject({ key: "caf\udce8", session: ID })
    for (const key of ["caf\udce8", "caf\udce9"]) await client.delete(key)
    expect(await kv.text("GET", "/v1/kv/caf?keys")).toBe("404 ")
  })

  test.each(["a/../b", "..", "a/..", "../x", "a/%2e%2e/b", "a/.%2E/b", "a%2F..%2Fb", "%2e%2e%2Fb", "a/b/c/../../d"])(
    "the path %s is refused, not resolved",
    async (path) => {
      await kv.ask("PUT", "/v1/kv/b", "untouched")
      const put = await rawRequest(
        kv.fixture.url,
        [`PUT /v1/kv/${path} HTTP/1.1`, "Host: localhost", "Content-Length: 1"],
        "x",
      )
      expect(put.status).toBe(400)
      expect(await kv.text("GET", "/v1/kv/b?raw")).toBe("200 untouched")
    },
  )

  test("a blocking query without a change returns the same answer after the wait", async () => {
    await kv.ask("PUT", "/v1/kv/still", "x")
    const at = await kv.index("/v1/kv/still")
    const answer = await kv.ask("GET", `/v1/kv/still?index=${at}&wait=50ms`)
    expect([answer.status, answer.headers.get("x-consul-index")]).toEqual([200, String(at)])
  })

  test("an index that is outdated or ahead of the store is answered at once", async () => {
    await kv.ask("PUT", "/v1/kv/now", "x")
    const at = await kv.index("/v1/kv/now")
    expect((await kv.ask("GET", `/v1/kv/now?index=${at - 1}`)).status).toBe(200)
    expect((await kv.ask("GET", `/v1/kv/now?index=${at + 1_000_000}`)).status).toBe(200)
  })

  test("a query for a key wakes when it is changed or deleted", async () => {
    await kv.ask("PUT", "/v1/kv/wake", "1")
    const first = kv.ask("GET", `/v1/kv/wake?raw&index=${await kv.index("/v1/kv/wake")}`)
    await waitingFor(kv.fixture)
    await kv.ask("PUT", "/v1/kv/wake/below", "other")
    await kv.ask("PUT", "/v1/kv/wake", "2")
    expect(await (await first).text()).toBe("2")
    const second = kv.ask("GET", `/v1/kv/wake?index=${await kv.index("/v1/kv/wake")}`)
    await waitingFor(kv.fixture)
    await kv.ask("DELETE", "/v1/kv/wake")
    expect((await second).status).toBe(404)
  })

  test("a query for a missing key does not wake for writes of other keys", async () => {
    const waiting = kv.ask("GET", `/v1/kv/unborn?raw&index=${await kv.index("/v1/kv/unborn")}`)
    await waitingFor(kv.fixture)
    await kv.ask("PUT", "/v1/kv/unbornother", "1")
    await kv.ask("PUT", "/v1/kv/unborn", "here")
    expect(await (await waiting).text()).toBe("here")
  })

  test("a query for a prefix wakes at a deletion below it", async () => {
    await kv.ask("PUT", "/v1/kv/tree/a", "1")
    await kv.ask("PUT", "/v1/kv/tree/b", "1")
    const waiting = kv.ask("GET", `/v1/kv/tree/?keys&index=${await kv.index("/v1/kv/tree/?keys")}`)
    await waitingFor(kv.fixture)
    await kv.ask("PUT", "/v1/kv/elsewhere", "1")
    await kv.ask("DELETE", "/v1/kv/tree/a")
    expect(await (await waiting).text()).toBe('["tree/b"]')
  })
})

test("a query is removed when its client disconnects", async () => {
  const fixture = await openFixture()
  await fetch(`${fixture.url}/v1/kv/gone`, { method: "PUT", body: "x" })
  const index = (await fetch(`${fixture.url}/v1/kv/gone`)).headers.get("x-consul-index")
  const stop = new AbortController()
  const waiting = fetch(`${fixture.url}/v1/kv/gone?index=${index}`, { signal: stop.signal }).catch(() => "aborted")
  await waitingFor(fixture)
  stop.abort()
  expect(await waiting).toBe("aborted")
  await untilNoWaiters(fixture)
  await fixture.close()
})

test("the article's transcript: curl -v of a network's record", async () => {
  const fixture = await openFixture()
  const { id } = await fixture.client.create("networks", { name: "red", subnets: [{ subnet: "10.65.10.0/24" }] })
  const key = `swarm/docker/network/v1.0/overlay/network/${id}/`
  const curl = Bun.spawn(["curl", "-v", `${fixture.url}/v1/kv/${key}`], { stdout: "pipe", stderr: "pipe" })
  const [body, transcript] = await Promise.all([new Response(curl.stdout).text(), new Response(curl.stderr).text()])
  expect(await curl.exited).toBe(0)
  const [record] = JSON.parse(body) as { ModifyIndex: number; Key: string; Value: string }[]
  expect(transcript).toContain("< HTTP/1.1 200 OK")
  expect(transcript).toContain("< Content-Type: application/json")
  expect(transcript).toContain(`< X-Consul-Index: ${record!.ModifyIndex}\r\n`)
  expect(transcript).toContain("< X-Consul-Knownleader: true")
  expect(transcript).toContain("< X-Consul-Lastcontact: 0")
  expect(body).toContain('"Flags":3304740253564472344,')
  expect(record!.Key).toBe(key)
  expect(Buffer.from(record!.Value, "base64").toString()).toBe(
    '{"mtu":0,"secure":false,"subnets":[{"SubnetIP":"10.65.10.0/24","GwIP":"10.65.10.1/24","Vni":256}]}',
  )
  await fixture.close()
})
