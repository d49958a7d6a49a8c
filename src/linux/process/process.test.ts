/** Each case runs in its own process, since a lowered limit cannot be raised again. */
import { expect, test } from "bun:test"
import { missingCapabilities } from "./process.ts"

async function limited(shell: string, wanted: number): Promise<string> {
  const code = `const { raiseOpenFilesLimit } = await import("${import.meta.dir}/process.ts");
    console.log(JSON.stringify(raiseOpenFilesLimit(${wanted})))`
  const run = `${shell}; exec "$0" -e "$1"`
  const child = Bun.spawn(["sh", "-c", run, process.execPath, code], { env: { ...process.env, BUN_BE_BUN: "1" } })
  return (await new Response(child.stdout).text()).trim()
}

test("raises a low limit and keeps a high one", async () => {
  expect(await limited("ulimit -Sn 256", 700)).toMatch(/^\{"limit":\d{3,},"short":false\}$/)
  const { limit } = JSON.parse(await limited("ulimit -Sn 900", 800)) as { limit: number }
  expect(limit).toBeGreaterThanOrEqual(900)
})

test("reports a limit that the kernel does not allow", async () => {
  const most = Number(await Bun.file("/proc/sys/fs/nr_open").text())
  const { limit, short } = JSON.parse(await limited("ulimit -n 512", most + 1)) as { limit: number; short: boolean }
  expect({ limit, short }).toEqual({ limit: 512, short: true })
})

test("missing capabilities are named (pain 19)", () => {
  const withBits = (bits: string) => missingCapabilities(`Name:\tovl\nCapPrm:\t000001ffffffffff\nCapEff:\t${bits}\n`)
  expect(withBits("000001ffffffffff")).toEqual([])
  // Docker's default capabilities for root in a container.
  expect(withBits("00000000a80425fb")).toEqual(["CAP_NET_ADMIN", "CAP_SYS_ADMIN"])
  expect(withBits("000001ffffffefff")).toEqual(["CAP_NET_ADMIN"])
  expect(missingCapabilities("Name:\tovl\n")).toEqual([])
})
