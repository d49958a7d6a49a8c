/** A test host for `ovl lab run`, with a directory and a copy of ovl that every user can reach. */
import { afterAll, beforeAll } from "bun:test"
import { writeFileSync } from "node:fs"
import { ovlCommand } from "../support/cluster.ts"
import { type Background, type CommandResult, TestHost } from "../support/host.ts"
import { asUser, NOBODY } from "../support/users.ts"
import { LabCommands } from "./lab-commands.ts"

export const WORK_DIR = "/var/lib/work"

/** The words before `ovl` for each kind of caller, and the uid that the command of `lab run` must have. */
export const CALLERS = {
  root: { prefix: "", uid: 0 },
  sudo: { prefix: `env SUDO_UID=${NOBODY} SUDO_GID=${NOBODY} SUDO_USER=nobody`, uid: NOBODY },
  nobody: { prefix: asUser(NOBODY).join(" "), uid: NOBODY },
} as const

export class RunMachine {
  commands!: LabCommands

  /** Starts the host before the tests of the current `describe` block, with these files in WORK_DIR. */
  constructor(files: Record<string, string> = {}) {
    beforeAll(async () => {
      this.commands = new LabCommands(await TestHost.start("machine"))
      this.commands.host.sh(`mount --bind ${ovlCommand()[0]} /var/lib/bin/ovl && mkdir -m 777 ${WORK_DIR}`)
      for (const [name, text] of Object.entries(files)) this.write(name, text)
    })
    afterAll(() => this.commands.host.close())
  }

  write(name: string, text: string): void {
    writeFileSync(this.commands.host.file(`${WORK_DIR}/${name}`), text)
  }

  /** Starts a shell script in WORK_DIR. */
  start(script: string): Background {
    return this.commands.host.start(["sh", "-ec", `cd ${WORK_DIR}\n${script}`])
  }

  sh(script: string): Promise<CommandResult> {
    const shell = this.start(script)
    shell.closeInput()
    return shell.ended
  }

  /** Returns the script's standard output, and throws if the script fails. */
  async output(script: string): Promise<string> {
    const { status, stdout, stderr } = await this.sh(script)
    if (status !== 0) throw new Error(`${script}: status ${status}: ${stdout}${stderr}`)
    return stdout
  }

  /** Returns the processes and directories that labs have left. */
  leftovers(): string[] {
    const { host } = this.commands
    const processes = host.run("ps -eo stat=,args=").split("\n").slice(1)
    const directories = host.try("ls -d /run/ovl-lab /var/lib/ovl-lab").stdout.split("\n")
    return [...processes.filter((line) => !/^Z|ps -eo/.test(line)), ...directories].filter(Boolean)
  }
}
