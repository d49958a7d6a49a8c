import { afterAll, beforeAll, expect, test } from "bun:test"
import type { ConsolePage } from "../support/console-page.ts"
import { describeAsRoot } from "../support/needs.ts"
import { differences, type Laptop, startLaptop } from "../support/page-runner.ts"

/** Declares a test for each page, by its path. They run in one shell. */
export function describePages(pages: Iterable<[string, ConsolePage]>): void {
  describeAsRoot("each command prints what its page shows", () => {
    let laptop: Laptop | undefined
    beforeAll(async () => {
      laptop = await startLaptop()
    })
    afterAll(() => laptop?.[Symbol.asyncDispose]())

    test.each([...pages])("%s", async (path, page) => {
      expect(differences(path, await laptop!.runPage(page))).toBe("")
    })
  })
}
