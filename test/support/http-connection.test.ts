import { expect, test } from "bun:test"
import { HttpConnection, NoResponse, parseResponse } from "./http-connection.ts"

test("a response is parsed when it is complete", () => {
  const whole = "HTTP/1.1 404 Not Found\r\nX-Consul-Index: 7\r\nContent-Length: 3\r\n\r\nabc"
  expect(parseResponse(Buffer.from(whole.slice(0, -1)))).toBeNull()
  const answer = parseResponse(Buffer.from(whole))!
  expect([answer.status, answer.headers.get("x-consul-index"), answer.body]).toEqual([404, "7", "abc"])
})

test("a chunked body is joined", () => {
  const whole = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n2\r\nde\r\n0\r\n\r\n"
  expect(parseResponse(Buffer.from(whole.slice(0, -4)))).toBeNull()
  expect(parseResponse(Buffer.from(whole))!.body).toBe("abcde")
})

/** The status of one request, or whether it may have been carried out. */
async function outcome(connection: HttpConnection): Promise<string> {
  try {
    return String((await connection.request({ method: "PUT", target: "/", body: "x" }, 200)).status)
  } catch (error) {
    return error instanceof NoResponse && error.mayHaveHappened ? "unknown" : "did not happen"
  }
}

test("a refused connection means not carried out; a missing response means unknown", async () => {
  const closed = Bun.listen({ hostname: "127.0.0.1", port: 0, socket: { data() {} } })
  const { port } = closed
  const silent = new HttpConnection({ namespace: null, port })
  expect(await outcome(silent)).toBe("unknown")
  closed.stop(true)
  expect(await outcome(silent)).toBe("did not happen")
})

test("a connection is reused, and reopened after it was closed", async () => {
  const server = Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    fetch: async (request) => new Response(await request.text()),
  })
  const connection = new HttpConnection({ namespace: null, port: server.port! })
  expect([await outcome(connection), await outcome(connection)]).toEqual(["200", "200"])
  connection.close()
  expect(await outcome(connection)).toBe("200")
  connection.close()
  await server.stop(true)
})
