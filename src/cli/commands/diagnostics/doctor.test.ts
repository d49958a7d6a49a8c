import { expect, test } from "bun:test"
import type { DoctorView } from "../../../model/diagnostics/doctor.ts"
import { styleFor } from "../../render/style.ts"
import { doctorText } from "./doctor.ts"

const view: DoctorView = {
  checks: [
    { name: "rights", ok: true, level: "ok", detail: "root, with all that it takes", hint: "" },
    { name: "way a -> b", ok: false, level: "failed", detail: "VXLAN from a to b is blocked", hint: "open\nit" },
    { name: "iptables", ok: true, level: "warning", detail: "rules in both", hint: "move them" },
    { name: "clock", ok: true, level: "skipped", detail: "nobody there", hint: "" },
  ],
  passed: 1,
  warnings: 1,
  failed: 1,
  skipped: 1,
  removed: ["namespace /run/netns/1-249690033b"],
}
const plain = styleFor(false, true, {})

test("with -v: removed objects, a line per check with its hint, totals", () => {
  expect(doctorText(view, plain, true)).toBe(`removed  namespace /run/netns/1-249690033b
ok       rights      root, with all that it takes
FAILED   way a -> b  VXLAN from a to b is blocked
         hint: open
               it
warning  iptables    rules in both
         hint: move them
skipped  clock       nobody there

1 passed, 1 warning, 1 failed, 1 skipped
`)
})

test("without -v: the daemon, problems and advice, and the totals of all checks", () => {
  const checks: DoctorView["checks"] = [
    ...view.checks,
    { name: "daemon", ok: true, level: "skipped", detail: "not running", hint: "" },
    { name: "firewall", ok: true, level: "skipped", detail: "root is required", hint: "use sudo" },
  ]
  expect(doctorText({ ...view, checks, skipped: 3, removed: [] }, plain, false)).toBe(`\
FAILED   way a -> b  VXLAN from a to b is blocked
         hint: open
               it
warning  iptables    rules in both
         hint: move them
skipped  daemon      not running
skipped  firewall    root is required
         hint: use sudo

1 passed, 1 warning, 1 failed, 3 skipped; \`ovl doctor -v\` lists every check
`)
})
