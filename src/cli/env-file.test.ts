import { expect, test } from "bun:test"
import { parseEnvFile } from "./env-file.ts"

function parse(content: string | Buffer) {
  const warnings: string[] = []
  const variables = parseEnvFile("db.env", Buffer.from(content), { SET: "caller" }, (text) => warnings.push(text))
  return { variables, warnings }
}

test.each([
  ["# comment\n\n \t\n  # indented\n  A=1", ["A=1"]],
  ["A=\nnode.name=a=b", ["A=", "node.name=a=b"]],
  ["A= x # y \nB=$HOME\\n", ["A= x # y ", "B=$HOME\\n"]],
  ["SET\nUNSET\nconstructor", ["SET=caller"]],
  ["export A=1\nexport SET\nexport=2", ["A=1", "SET=caller", "export=2"]],
  ["export A='b # c' # why\nB = \"d\"\nC = e ", ["A=b # c", "B=d", "C=e"]],
])("%j sets %j", (content, variables) => {
  expect(parse(content)).toEqual({ variables, warnings: [] })
})

test("a file from Windows loses its mark and its line ends", () => {
  expect(parse(Buffer.from("\ufeffA=é\r\n\r\nSET\r\n")).variables).toEqual(["A=é", "SET=caller"])
})

test("quotes stay as in Docker, with a warning that does not show the value", () => {
  expect(parse('\nA="secret"')).toEqual({
    variables: ['A="secret"'],
    warnings: ["db.env: line 2: the quotes are part of the value of A, as with docker run"],
  })
})

test.each([
  ["A=1\n=secret", "db.env: line 2: the variable has no name"],
  ["MY KEY=secret", "db.env: line 1: the variable's name contains white space"],
  ["A=1\nB=\xe9", "db.env: it is not UTF-8 text"],
])("%j is refused with its line", (content, message) => {
  expect(() => parse(Buffer.from(content, "latin1"))).toThrow(message)
})

test("a variable stays as in Docker, with a warning", () => {
  expect(parse("A=$SET/bin")).toEqual({
    variables: ["A=$SET/bin"],
    warnings: ["db.env: line 1: the variable $SET is not expanded, as with docker run"],
  })
})
