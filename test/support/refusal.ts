/** Checks the form of an error of the command line. */
import { expect } from "bun:test"
import type { CommandResult } from "./host.ts"

/** Expects an error line and a hint, and with --json the same as one document. Returns the code. */
export function refusalCode(plain: CommandResult, json: CommandResult): string {
  const [first = "", second = "", ...more] = plain.stderr.trimEnd().split("\n")
  expect(first).toMatch(/^ovl: \S.*/)
  expect(more).toEqual([])
  const { error } = JSON.parse(json.stderr) as { error: { code: string; message: string; hint: string } }
  expect(`ovl: ${error.message}`).toBe(first)
  expect(second).toBe(error.hint === "" ? "" : `hint: ${error.hint}`)
  if (error.code !== "not_available") expect(error.hint).not.toBe("")
  expect(`${plain.stderr}${plain.stdout}`).not.toMatch(/\n +at |internal|undefined|\[object/)
  expect(json.status).toBe(plain.status)
  // Commands with several names also print the result of each on stdout.
  expect(plain.stdout.replace(/^\[\]\n$/, "")).toBe("")
  if (json.stdout !== "") JSON.parse(json.stdout)
  return error.code
}
