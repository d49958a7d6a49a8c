/** `make lab` in a copy of the tree, on a Debian 13 that had only systemd and make. The suite's preparation did its downloads. */
import { expect, test } from "bun:test"
import { cpSync } from "node:fs"
import { join } from "node:path"
import { projectFiles } from "../../../scripts/project-files.ts"
import { withCluster } from "../../support/cluster.ts"
import { STEP_TIMEOUT_MS } from "../../support/debian-13.ts"
import { ROOT } from "../../support/environment.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { addSystemNode } from "../../support/system-host.ts"

describeAsRoot("Debian 13", () => {
  test(
    "make lab builds the program and verifies its lab; make install gives a service",
    () =>
      withCluster({ nodes: [], start: false }, async (cluster) => {
        const node = await addSystemNode(cluster, "node", { system: ".cache/debian-13-lab", init: "systemd" })
        const sh = (script: string) =>
          node.machine.sh(`set -e; cd /root/ovl; ${script}`, { timeoutMs: STEP_TIMEOUT_MS })
        for (const file of projectFiles(ROOT)) cpSync(join(ROOT, file), node.machine.file(`/root/ovl/${file}`))
        sh(`umount -l '${ROOT}'`)
        expect(sh("cat /etc/debian_version")).toStartWith("13.")
        expect(sh("make lab 2>&1")).toMatch(/^lab red-green: [1-9]\d* passed, 0 failed/m)
        sh("dist/ovl lab down; make install; ovl install serve")
        expect(node.status().health).toBe("ok")
      }),
    STEP_TIMEOUT_MS,
  )
})
