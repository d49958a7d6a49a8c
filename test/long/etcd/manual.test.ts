/** Runs the example of docs/operate/etcd.md on two servers with the store in etcd. */
import { expect, test } from "bun:test"
import { readFileSync } from "node:fs"
import { join } from "node:path"
import type { TestNode } from "../../support/cluster.ts"
import { parsePage } from "../../support/console-page.ts"
import { ROOT } from "../../support/environment.ts"
import { NO_ETCD } from "../../support/etcd.ts"
import { healthy, joinWords, startEtcdSite, storeAt } from "../../support/etcd-servers.ts"
import { describeUnless, NOT_ROOT } from "../../support/needs.ts"
import { differences, PageShell } from "../../support/page-runner.ts"

const PAGE = "docs/operate/etcd.md"
const STORE = storeAt("/ovl")
const TIMEOUT_MS = 60_000

describeUnless(NOT_ROOT, NO_ETCD)(PAGE, () => {
  test(
    "shows what the commands print",
    async () => {
      await using site = await startEtcdSite(["host-1", "host-2"])
      const [first, second] = site.cluster.nodes as [TestNode, TestNode]
      await first.serve({ extra: STORE })
      await second.launch(joinWords(second, first, STORE))
      await healthy(first, second)
      const shell = new PageShell(first.machine, site.cluster.scratch)
      await shell.runHidden({ kind: "hidden", line: 0, text: `ovl() { ${first.program.join(" ")} "$@"; }` })
      const { steps } = parsePage(readFileSync(join(ROOT, PAGE), "utf8"), "examples")
      const commands = steps.filter((step) => step.kind === "command")
      expect(commands).not.toBeEmpty()
      for (const command of commands) expect(differences(PAGE, [await shell.run(command)])).toBe("")
    },
    TIMEOUT_MS,
  )
})
