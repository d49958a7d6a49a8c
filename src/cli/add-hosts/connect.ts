/** Logs in to a host, becomes root, and starts the installer there. None of this leaves a file on the host. */
import type * as z from "zod"
import { OvlError } from "../../base/errors.ts"
import { parseJson, parseJsonOrNull } from "../../base/json.ts"
import type { Executable } from "./executable.ts"
import { connectionLost, type HostShell } from "./host-shell.ts"
import { ANSWERS, type Answer, failureSchema, type Installer, type Method } from "./protocol.ts"
import { BECOME_ROOT, DESCRIBE_SYSTEM, runInstaller } from "./scripts.ts"

export interface ConnectOptions {
  loginHint: string
  /** Asks for sudo's password. It is null without a terminal. */
  askPassword: ((isRepeated: boolean) => Promise<string>) | null
  executableFor: (platform: string) => Executable
  progress: (step: string) => void
}

/** Errors: ssh_failed, sudo_failed (forbidden), host_unfit. */
export async function startInstaller(shell: HostShell, options: ConnectOptions): Promise<Installer> {
  await becomeRoot(shell, options)
  await shell.send(DESCRIBE_SYSTEM)
  const hint = "copy the executable there, and let its own init system run `ovl join`"
  const { rest: programs } = await shell.receive((why) => new OvlError("host_unfit", why, { hint }))
  const { rest: platform } = await shell.receive(connectionLost)
  if (programs !== "fit") throw withoutLoader(programs)
  const executable = options.executableFor(platform)
  await shell.send(runInstaller(executable))
  let message = await shell.receive(notStarted)
  if (message.word === "send") {
    options.progress(`copying the executable (${Math.ceil(executable.bytes.length / 1_048_576)} MB)`)
    await shell.send(executable.bytes)
    message = await shell.receive(notStarted)
  }
  return { version: message.rest, call: (method, params) => call(shell, method, params) }
}

async function becomeRoot(shell: HostShell, { loginHint, askPassword }: ConnectOptions): Promise<void> {
  await shell.send(BECOME_ROOT)
  await shell.receive((why) => new OvlError("ssh_failed", `cannot log in: ${why}`, { hint: loginHint }))
  for (let prompts = 0; (await shell.receive(sudoFailed)).word === "password"; prompts++) {
    if (askPassword === null) throw sudoFailed("sudo asks for a password, and there is no terminal")
    await shell.send(`${await askPassword(prompts > 0)}\n`)
  }
}

function sudoFailed(why: string): OvlError {
  return new OvlError("sudo_failed", `cannot become root: ${why}`, {
    hint: "log in as root, or as a user whom sudo allows every command; without a terminal that needs NOPASSWD",
  })
}

function withoutLoader(programs: string): OvlError {
  const why = programs === "32-bit" ? "has a 32-bit system on its 64-bit kernel" : "lacks the 64-bit loader of glibc"
  return new OvlError("host_unfit", `the host ${why}`, {
    hint: "ovl needs a 64-bit system with glibc 2.34 or later, such as Raspberry Pi OS (64-bit); nothing was copied",
  })
}

function notStarted(output: string): OvlError {
  return new OvlError("host_unfit", `cannot run the executable: ${output}`, {
    hint: "a host needs free disk space, a 64-bit glibc 2.34 or later, and arm64 or x86-64-v2",
  })
}

async function call<M extends Method>(shell: HostShell, method: M, params: unknown): Promise<Answer<M>> {
  await shell.send(`${JSON.stringify({ method, params })}\n`)
  const { word, rest } = await shell.receive(connectionLost)
  const failure = word === "failure" && parseJson(failureSchema, rest)
  if (failure) throw OvlError.fromHttp(failure.status, failure)
  const answer = (ANSWERS[method] as z.ZodType).safeParse(parseJsonOrNull(rest))
  if (word === "answer" && answer.success) return answer.data as Answer<M>
  throw new OvlError("host_unfit", `the answer to the request ${method} is unreadable`, {
    hint: "run this command with the version of ovl that the host has, or is to get",
  })
}
