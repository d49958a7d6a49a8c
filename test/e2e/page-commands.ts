import { expect, test } from "bun:test"
import type { ConsolePage } from "../support/console-page.ts"
import { describeAsRoot } from "../support/needs.ts"
import { differences, runPage } from "../support/page-runner.ts"

/** Declares a test for each page, by its path. */
export function describePages(pages: Iterable<[string, ConsolePage]>): void {
  describeAsRoot("each command prints what its page shows", () => {
    test.each([...pages])("%s", async (path, page) => {
      expect(differences(path, await runPage(page))).toBe("")
    })
  })
}
