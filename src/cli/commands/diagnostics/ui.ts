import { hostname } from "node:os"
import { OvlError } from "../../../base/errors.ts"
import { RUN_LAB_VARIABLE } from "../../../base/lab-run-variables.ts"
import { defineCommand } from "../../command.ts"
import { restartWith } from "../../../linux/host/installed-service.ts"
import { NO_CONFIG_KEY } from "../../option.ts"
import type { PageLogin } from "../../../client/client.ts"
import type { BaseContext } from "../../context.ts"
import type { Io } from "../../io/io.ts"

export const ui = defineCommand({
  path: ["ui"],
  task: "Inspect and troubleshoot",
  summary: "Print the address of this node's web page, with a one-time login",
  details:
    "The page shows hosts, workloads, networks and tunnels, follows packets, and changes what the command line changes. The address works once and for ten minutes; the login then lasts twelve hours. On a desktop the page opens by itself. Where no daemon runs but a lab is up, it is the lab's page.",
  examples: [
    { what: "Print the address and open the page", line: "ovl ui" },
    { what: "Only the address", line: "ovl ui --json | jq -r .url" },
  ],
  options: {
    "no-open": { kind: "flag", description: "Do not open the desktop's browser" },
    name: { kind: "text", value: "LAB", config: NO_CONFIG_KEY, format: "lab", description: "The page of this lab" },
  },
  async run(context) {
    const { code, expires, http } = await login(context, context.options.name)
    if (http === null) {
      throw new OvlError("page_off", "the page is not served: this node does not listen for HTTP", {
        hint: restartWith("http", "127.0.0.1:8500"),
      })
    }
    const url = `${http}/ui/#login=${code}`
    const { host, port } = new URL(http)
    const tunnel = `ssh -L ${port}:${host} ${await sshTarget(context.io)}`
    context.makePrivate("stdout")
    context.writeResult({ url, expires, ssh: tunnel }, () => `${url}\n`)
    if (context.settings.json) return
    // In `lab run`, a browser would run as the lab's root, and be killed with the lab.
    if (!context.options["no-open"] && !context.io.env[RUN_LAB_VARIABLE] && hasDesktop(context.io)) {
      if ((await context.io.runProgram(["xdg-open", url], new Uint8Array(), {})) === 0) return
    }
    context.notice(`from another computer, first run there: ${tunnel}`)
  },
})

async function login(context: BaseContext, lab: string | undefined): Promise<PageLogin> {
  const { io, settings } = context
  try {
    if (lab === undefined) return await (await context.client()).createPageLogin()
  } catch (error) {
    const { isOwnDaemonMissing } = await import("../../lab/no-daemon-hint.ts")
    const { listLabNames } = await import("../../../lab/paths.ts")
    if (!isOwnDaemonMissing(error, settings.socket) || listLabNames().length === 0) throw error
  }
  return (await import("../../lab/page.ts")).labPageLogin(lab, io.programName())
}

/**
 * Returns `user@host` for ssh. The host is the address by which the user reached this host (ssh(1), SSH_CONNECTION), or
 * else the host name.
 */
async function sshTarget({ env }: Io): Promise<string> {
  const { userName } = await import("../../../linux/net/socket-user.ts")
  const address = env.SSH_CONNECTION?.split(" ")[2] ?? hostname()
  return `${env.SUDO_USER ?? env.USER ?? userName(process.getuid?.() ?? 0)}@${address}`
}

function hasDesktop({ env, stdoutIsTerminal }: Io): boolean {
  return stdoutIsTerminal && Boolean(env.DISPLAY || env.WAYLAND_DISPLAY)
}
