/** labs/sites.yaml on a test host, with edits of its file. */
import { expect } from "bun:test"
import { writeFileSync } from "node:fs"
import SAMPLE from "../../labs/sites.yaml" with { type: "text" }
import { TestHost } from "../support/host.ts"
import { done, LabCommands } from "./lab-commands.ts"

export const SITES_FILE = "/run/sites.yaml"

export class SitesLab {
  #text: string = SAMPLE
  #inventory: string[] = []

  private constructor(readonly machine: LabCommands) {}

  static async start(): Promise<SitesLab> {
    const lab = new SitesLab(new LabCommands(await TestHost.start("machine")))
    writeFileSync(lab.machine.host.file(SITES_FILE), "")
    lab.#inventory = await lab.machine.inventory()
    await lab.up()
    return lab
  }

  /** The replacements add to the earlier ones. */
  async up(...replacements: [string | RegExp, string][]): Promise<void> {
    for (const [old, next] of replacements) {
      expect(this.#text).toMatch(old)
      this.#text = this.#text.replace(old, next)
    }
    writeFileSync(this.machine.host.file(SITES_FILE), this.#text)
    expect(done(await this.machine.ovl("lab", "up", "-q", SITES_FILE))).toBe("done")
  }

  /** Expects that all checks pass. A failure shows the daemons' logs, which record changed paths and closed links. */
  async verify(): Promise<void> {
    const failures = await this.machine.failures()
    const logs = failures.length > 0 ? this.machine.host.sh("tail -n 25 /var/lib/ovl-lab/*/*.log; true") : ""
    expect(failures, logs).toEqual([])
  }

  /** The whole output of `--dry-run`. */
  async plan(): Promise<string> {
    const { stdout, stderr } = await this.machine.ovl("lab", "up", "--dry-run", SITES_FILE)
    return stdout + stderr
  }

  /** The pids of the daemons, and the ids of the endpoints. */
  async processes(): Promise<{ daemons: string; endpoints: string[] }> {
    const [{ hosts }] = JSON.parse((await this.machine.ovl("lab", "ls", "--json")).stdout)
    const endpoints = JSON.parse((await this.machine.on("hub", "ovl endpoint ls --json")).stdout) as { id: string }[]
    const daemons = (hosts as { daemon: number | null }[]).flatMap(({ daemon }) => daemon ?? [])
    return { daemons: daemons.join(), endpoints: endpoints.map(({ id }) => id) }
  }

  async down(): Promise<void> {
    expect(done(await this.machine.ovl("lab", "down"))).toBe("done")
    expect(await this.machine.inventory()).toEqual(this.#inventory)
  }
}
