import { expect, test } from "bun:test"
import { logText } from "./log-text.ts"

test.each([
  ["\x1b[1;31mred\x1b(B\x1b[m <b>\tx</b>\r\n", "red <b>\tx</b>\n"],
  ["\x1b]0;title\x07a \x1b]8;;http://x\x1b\\link\x1b]8;;\x1b\\", "a link"],
  ["10%\r20%\rdone\n", "10%\n20%\ndone\n"],
  ["a\u202eb\x00c", "a\ufffdb\ufffdc"],
])("the log %j is shown as %j", (log, shown) => expect(logText(log)).toBe(shown))
