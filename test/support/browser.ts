/** Debian's Chromium on a test machine's network, driven by Playwright. */
import { chmodSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { chromium, type Page } from "playwright-core"
import { type TestHost, scratchDirectory } from "./host.ts"

/** Path of Chromium without its user interface, or null where it is not installed (`scripts/install.sh test`). */
export const CHROMIUM = Bun.which("chromium-headless-shell")

/** Prevents requests of the browser itself. */
const QUIET = [
  "--disable-gpu",
  "--disable-quic",
  "--no-first-run",
  "--disable-background-networking",
  "--disable-component-update",
  "--disable-sync",
]

export const WIDE = { width: 1280, height: 720 }
const WAIT_MS = 40_000

/** Saves a picture into the folder OVL_TEST_SCREENSHOTS, if that is set. */
export async function screenshot(page: Page, name: string): Promise<void> {
  const folder = process.env.OVL_TEST_SCREENSHOTS
  if (folder) await page.screenshot({ path: join(folder, `${name}.png`) })
}

export interface TestBrowser {
  /** A tab that shares nothing with the others. */
  open(): Promise<Page>
  /** Exceptions, violations of the Content-Security-Policy, and requests that leave loopback. */
  faults: string[]
  close(): Promise<void>
}

/**
 * Only the browser's network is the machine's; Playwright talks to it through a pipe. `hostname` is that of the page:
 * Chromium takes every name below `localhost` for loopback. Any certificate is accepted.
 */
export async function startBrowser(machine: TestHost, hostname = "127.0.0.1"): Promise<TestBrowser> {
  const { path, remove } = scratchDirectory()
  const program = join(path, "chromium")
  writeFileSync(program, `#!/bin/sh\nexec nsenter -t ${machine.pid} -n "${CHROMIUM}" "$@"\n`)
  chmodSync(program, 0o755)
  const browser = await chromium.launch({ executablePath: program, args: QUIET })
  const faults: string[] = []
  return {
    faults,
    async open() {
      const page = await browser.newPage({ viewport: WIDE, reducedMotion: "reduce", ignoreHTTPSErrors: true })
      page.setDefaultTimeout(WAIT_MS)
      page.on("pageerror", (error) => faults.push(String(error)))
      page.on("console", (message) => /Content.Security.Policy/.test(message.text()) && faults.push(message.text()))
      page.on("request", (request) => new URL(request.url()).hostname !== hostname && faults.push(request.url()))
      return page
    },
    async close() {
      await browser.close()
      remove()
    },
  }
}
