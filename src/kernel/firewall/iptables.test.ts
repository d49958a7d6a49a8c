import { mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { expect, test } from "bun:test"

/** The result of `usesLegacy` for both families, with fake iptables programs on the PATH that report these back ends. */
function usesLegacyWith(backends: Record<string, string>): string {
  const directory = mkdtempSync(join(tmpdir(), "ovl-iptables-"))
  try {
    for (const [name, backend] of Object.entries(backends))
      for (const verb of ["save", "restore"])
        writeFileSync(join(directory, `${name}-${verb}`), `#!/bin/sh\necho "${name}-${verb} v1.8.9 (${backend})"\n`, {
          mode: 0o755,
        })
    const program = `console.log([4, 6].map(require("${import.meta.dir}/iptables.ts").usesLegacy).join())`
    const env = { ...process.env, PATH: `${directory}:${process.env.PATH}` }
    return Bun.spawnSync([process.execPath, "-e", program], { env }).stdout.toString().trim()
  } finally {
    rmSync(directory, { recursive: true })
  }
}

test("usesLegacy tells the back end of each family", () => {
  expect(usesLegacyWith({ iptables: "nf_tables", ip6tables: "nf_tables" })).toBe("false,false")
  expect(usesLegacyWith({ iptables: "legacy", ip6tables: "legacy" })).toBe("true,true")
  // The alternatives of iptables and ip6tables are independent.
  expect(usesLegacyWith({ iptables: "nf_tables", ip6tables: "legacy" })).toBe("false,true")
})
