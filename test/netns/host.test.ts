/** The test host itself: what a killed test leaves. */
import { expect, test } from "bun:test"
import { existsSync, readFileSync } from "node:fs"
import { join } from "node:path"
import { TestHost } from "../support/host.ts"
import { describeAsRoot, notInstalled, testUnless } from "../support/needs.ts"
import { until } from "../support/wait.ts"

/** Prints the pid of a program on a host and the path of a scratch directory, and keeps running. */
const TEST = `
  import { scratchDirectory, TestHost } from ${JSON.stringify(join(import.meta.dir, "../support/host.ts"))}
  const program = (await TestHost.start("killed")).start(["sh", "-c", "echo started; exec sleep 600"])
  await program.waitForOutput("started")
  console.log(program.pid, scratchDirectory().path)`

describeAsRoot("a test host", () => {
  test("ends with its programs when the test is killed, and the scratch directory is removed", async () => {
    const child = Bun.spawn([process.execPath, "-e", TEST], { stdout: "pipe" })
    const { value } = await child.stdout.getReader().read()
    const [pid = "", directory = ""] = Bun.stripANSI(Buffer.from(value!).toString()).trim().split(" ")
    await until(() => readFileSync(`/proc/${pid}/comm`, "utf8") === "sleep\n")
    expect(existsSync(directory)).toBe(true)
    child.kill("SIGKILL")
    await until(() => !existsSync(`/proc/${pid}`) && !existsSync(directory))
  })

  testUnless(notInstalled("podman"))("keeps Podman's locks and storage off the machine", async () => {
    await using host = await TestHost.start("podman")
    const folders = "/etc/cni/net.d /etc/containers $(podman info -f {{.Store.GraphRoot}})"
    expect(host.sh(`stat -f -c %T ${folders}`)).toBe("tmpfs\n".repeat(3))
  })
})
