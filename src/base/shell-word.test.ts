import { expect, test } from "bun:test"
import { shellWord } from "./shell-word.ts"

test.each(["team=x\x1b[8m", "it's\r\t", "\u202eabc\u009b", "two\nlines\n"])(
  "a shell reads the word %j back, and a terminal interprets nothing of it",
  (word) => {
    const quoted = shellWord(word)
    expect(Bun.spawnSync(["sh", "-c", `printf %s ${quoted}`]).stdout.toString()).toBe(word)
    expect(quoted).toMatch(/^[\n -~]+$/)
  },
)
