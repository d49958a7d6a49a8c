import { expect } from "bun:test"
import { testUnless } from "../../../test/support/needs.ts"
import { junitXml } from "./junit.ts"

const HOSTILE = `<a b="c">&amp; ]]> '\t\n\u00e4\u{1f600}`

const READER = `import json, sys, xml.etree.ElementTree as tree
suite = tree.parse(sys.stdin.buffer).getroot()[0]
print(json.dumps([suite.attrib] + [[case.get("name"), case[0].tag, case[0].get("message"), case[0].text] for case in suite]))`

testUnless(Bun.which("python3") ? null : "python3 is not installed")(
  "Python's parser reads every text and outcome back",
  () => {
    const checks = [
      { name: HOSTILE, ok: false, detail: HOSTILE },
      { name: "passes", ok: true, detail: "\x1b[0m\0\ud800\uffff" },
      { name: "open", ok: true, detail: "", unknown: "not tried" },
    ]
    const xml = junitXml({ lab: "a.b", checks, seconds: 1.5, error: "stopped" })
    const { stdout } = Bun.spawnSync(["python3", "-c", READER], { stdin: Buffer.from(xml) })
    expect(JSON.parse(stdout.toString())).toEqual([
      { name: "lab a.b", tests: "4", failures: "1", errors: "1", skipped: "1", time: "1.500" },
      [HOSTILE, "failure", HOSTILE, HOSTILE],
      ["passes", "system-out", null, "\\u001b[0m\\u0000\\ud800\\uffff"],
      ["open", "skipped", "not tried", "not tried"],
      ["ovl lab verify runs to its end", "error", "stopped", "stopped"],
    ])
  },
)
