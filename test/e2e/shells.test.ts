/** Completion in interactive shells: a line is typed at a terminal, with tabs, and the command reports its arguments. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { dirname, join } from "node:path"
import { SHELLS, type Shell } from "../../src/cli/completion/scripts.ts"
import { ovlCommand } from "../support/cluster.ts"
import { describeUnless, notInstalled } from "../support/needs.ts"
import { until } from "../support/wait.ts"

const PROMPT = "ready>"
const PROGRAM = `#!/bin/sh
case $1 in __complete | completion) exec ${ovlCommand().join(" ")} "$@" ;; esac
for last; do :; done
printf 'last argument: [%s]\\n' "$last" > /dev/tty
`

const FILES: Record<string, string> = {
  ".bashrc": `PS1='${PROMPT}'; source <(ovl completion bash)`,
  ".zshrc": `PS1='${PROMPT}'; autoload -Uz compinit; compinit -uD; source <(ovl completion zsh)`,
  ".config/fish/config.fish": `function fish_prompt; echo '${PROMPT}'; end
set fish_autosuggestion_enabled 0
ovl completion fish | source`,
  // Without these directories, fish starts to convert all manual pages.
  ".local/share/fish/generated_completions/.keep": "",
  ".cache/fish/generated_completions/.keep": "",
  "bin/ovl": PROGRAM,
  "bin/unique-program": "",
  "other bin/ovl": PROGRAM,
  "settings.yaml": "",
  "my file.yaml": "",
  "it's.yaml": "",
  "data/.keep": "",
  "database.txt": "",
  "big disk/inner/.keep": "",
  "big disk/index.txt": "",
}

const OPTIONS: Record<Shell, string[]> = { bash: [], zsh: ["--no-global-rcs"], fish: [] }

/** Each case has the typed keys, and the last argument that the command then gets. `~` stands for the home directory. */
const CASES: [keys: string, last: string][] = [
  ["ovl netw\t", "network"],
  ["ovl token create --role=se\t", "--role=server"],
  ["ovl run --network=red,g\t", "--network=red,green"],
  ["ovl kv get ap\tdb:\t", "app/db:port"],
  ["ovl network rm sett\t", "sett"],
  ["ovl exec web unique-p\t", "unique-program"],
  ["ovl exec web ./bin/uni\t", "./bin/unique-program"],

  ["ovl --config sett\t", "settings.yaml"],
  ["ovl --config=sett\t", "--config=settings.yaml"],
  ["ovl --config ~/sett\t", "~/settings.yaml"],
  ["ovl --config $HOME/sett\t", "~/settings.yaml"],
  ["ovl --config my\\ f\t", "my file.yaml"],
  ["ovl --config=my\\ f\t", "--config=my file.yaml"],
  ['ovl --config "my f\t', "my file.yaml"],
  ["ovl --config='my f\t", "--config=my file.yaml"],
  ["ovl --config it\t", "it's.yaml"],
  ["ovl --config big\tind\t", "big disk/index.txt"],
  ["ovl serve --data-dir dat\tx", "data/x"],
  ["ovl serve --data-dir=dat\tx", "--data-dir=data/x"],
  ["ovl serve --data-dir ~/dat\tx", "~/data/x"],
  ["ovl serve --data-dir big\tin\tx", "big disk/inner/x"],
  ["ovl serve --data-dir=big\\ d\tin\tx", "--data-dir=big disk/inner/x"],

  ["~/bin/ovl netw\t", "network"],
  ["$HOME/bin/ovl netw\t", "network"],
  ["./other\\ bin/ovl netw\t", "network"],
  ["true; A=1 ovl netw\t", "network"],
  ["ovl --config my\\ file.yaml netw\t", "network"],
  [`ovl "network" 'rm' "gr\t`, "green"],
  ["ovl run -e 'A=b c' -w '' --network gr\t", "green"],
  ["ovl run -e A=$(echo b c) --network gr\t", "green"],
  ["ovl run -w/tmp --network gr\t", "green"],
  ["ovl --socket ~/ovl.sock network rm gr\t", "green"],
  ['ovl --socket="$HOME/ovl.sock" network rm gr\t', "green"],
  ["ovl 2>/dev/null netw\t", "network"],
  ["ovl version < sett\t", "version"],
]

const home = mkdtempSync(join(tmpdir(), "ovl-shells-"))
let daemon: Bun.Server<undefined>

beforeAll(() => {
  for (const [path, text] of Object.entries(FILES)) {
    mkdirSync(dirname(join(home, path)), { recursive: true })
    writeFileSync(join(home, path), text, { mode: 0o755 })
  }
  daemon = Bun.serve({
    unix: join(home, "ovl.sock"),
    fetch({ url }) {
      if (url.includes("/networks")) return Response.json(["red", "green"].map((name) => ({ name, subnets: [] })))
      return Response.json(url.includes("db") ? ["app/db:port"] : ["app/"])
    },
  })
})

afterAll(async () => {
  await daemon.stop(true)
  rmSync(home, { recursive: true })
})

class InteractiveShell {
  readonly #child: Bun.Subprocess
  #screen = ""

  constructor(shell: Shell) {
    const settings = { OVL_SOCKET: join(home, "ovl.sock"), OVL_CONFIG: "/dev/null" }
    this.#child = Bun.spawn([shell, ...OPTIONS[shell], "-i"], {
      cwd: home,
      env: { HOME: home, PATH: `${home}/bin:${process.env.PATH}`, TERM: "vt100", ...settings },
      terminal: {
        cols: 200,
        data: (_, bytes) => {
          this.#screen += Buffer.from(bytes)
        },
      },
    })
  }

  async waitFor(pattern: RegExp): Promise<RegExpExecArray> {
    await until(
      () => pattern.test(this.#screen),
      () => `${pattern} in ${JSON.stringify(this.#screen.slice(-500))}`,
    )
    return pattern.exec(this.#screen)!
  }

  /** Types the keys and Enter, and resolves with the last argument of the ovl that has run. */
  async enter(keys: string): Promise<string> {
    this.#screen = ""
    this.#child.terminal!.write(`${keys}\r`)
    const [, last] = await this.waitFor(new RegExp(`last argument: \\[(.*?)\\].*${PROMPT}`, "s"))
    return last!.replace(home, "~")
  }

  async close(): Promise<void> {
    this.#child.kill("SIGKILL")
    await this.#child.exited
    this.#child.terminal!.close()
  }
}

for (const name of SHELLS)
  describeUnless(notInstalled(name))(name, () => {
    let shell: InteractiveShell
    beforeAll(async () => {
      shell = new InteractiveShell(name)
      await shell.waitFor(new RegExp(PROMPT))
    })
    afterAll(() => shell.close())

    test.each(CASES)("%j gives %j", async (keys, last) => {
      expect(await shell.enter(keys)).toBe(last)
    })

    test("a tab runs no command substitution of the line", async () => {
      const eraseLine = "\x15"
      await shell.enter(`ovl --config "$(touch ran)" --socket ~/$(touch ran) netw\t${eraseLine}ovl version`)
      expect(existsSync(join(home, "ran"))).toBe(false)
    })
  })
