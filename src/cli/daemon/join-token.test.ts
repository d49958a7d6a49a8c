import { expect, test } from "bun:test"
import type { Io } from "../io/io.ts"
import { tokenSource } from "./join-token.ts"

test("a node that resumes does not wait for a token from standard input or a device", () => {
  const reads: string[] = []
  const read = (source: string) => {
    reads.push(source)
    return Buffer.from("secret\n")
  }
  const io: Partial<Io> = { readStdin: () => read("stdin"), readFile: read }
  const peek = (token?: string, file?: string) => tokenSource({}, token, file)!.peek(io as Io)
  expect([peek("-"), peek(undefined, "/dev/null"), peek(undefined, "/missing"), reads]).toEqual([null, null, null, []])
  expect([peek("text"), peek(undefined, import.meta.path)]).toEqual(["text", "secret"])
})
