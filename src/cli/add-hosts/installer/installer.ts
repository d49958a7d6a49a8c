/** The side of `ovl node add` that runs as root on a host. It answers requests until its standard input ends. */
import { closeSync, openSync } from "node:fs"
import { socketPath } from "../../../agent/host/run-dir.ts"
import { asOvlError, OvlError, tryOr } from "../../../base/errors.ts"
import { VERSION } from "../../../base/version.ts"
import { createClient } from "../../../client/client.ts"
import { splitStream } from "../../../client/http.ts"
import { tryLock } from "../../../linux/libc.ts"
import type { DoctorView } from "../../../model/diagnostics/doctor.ts"
import { systemIo } from "../../io/io.ts"
import { type Answer, MARK, type Method, type Requests } from "../protocol.ts"
import { findServers } from "./find-servers.ts"
import { type Installation, inspect, optionWords, readInstallation } from "./installation.ts"
import { OWN_PROGRAM, ovlJson } from "./programs.ts"
import { join, start, upgrade, tryUpgrade } from "./service.ts"

/** The daemon's options that `ovl doctor` takes too. */
const DOCTOR_OPTIONS = ["config", "run-dir", "data-dir", "advertise", "http", "https", "bind"]

type Handlers = {
  [M in Method]: (
    installation: Installation,
    params: Requests[M],
  ) => Answer<M> extends null ? void : Answer<M> | Promise<Answer<M>>
}

const HANDLERS: Handlers = {
  inspect,
  doctor: ({ unitOptions }) =>
    ovlJson<DoctorView>(OWN_PROGRAM, ["doctor", ...optionWords(unitOptions, DOCTOR_OPTIONS)]).checks,
  findServers: ({ runDir }, addresses) => findServers(runDir, addresses),
  join,
  tryUpgrade,
  upgrade,
  start: () => start("start"),
  async report({ runDir, remarks }) {
    const client = createClient({ socket: socketPath(runDir) })
    return { probes: await client.probe(), status: await client.status(), remarks }
  },
}

export async function runInstaller(): Promise<number> {
  // sudo and systemd-logind may send these signals when the connection ends, in the middle of a change.
  for (const signal of ["SIGHUP", "SIGTERM"] as const) process.on(signal, () => {})
  send("version", VERSION)
  let installation: Installation | undefined
  for await (const line of splitStream(Bun.stdin.stream(), "\n")) {
    try {
      const { method, params } = JSON.parse(line) as { method: Method; params: never }
      using _lock = await lockHost()
      installation ??= readInstallation()
      send("answer", JSON.stringify((await HANDLERS[method](installation, params)) ?? null))
    } catch (thrown) {
      const error = asOvlError(thrown)
      send("failure", JSON.stringify({ status: error.httpStatus, ...error.toJSON() }))
    }
  }
  return 0
}

function send(word: string, text: string): void {
  // The write fails if the connection is lost. Standard input then ends too.
  tryOr(null, () => systemIo.stdout(`\n${MARK}${word} ${text}\n`))
}

/** Every host has this directory and only root can open it, so the lock creates no file and no user can hold it. */
const LOCK_PATH = "/proc/1/fd"
/** The wait outlasts the unit's timeouts for a stop and a start. */
const LOCK_WAIT_MS = 240_000
const LOCK_POLL_MS = 100

/** Waits until no other installer works on a request, such as that of a command that was just interrupted. */
async function lockHost(): Promise<Disposable> {
  const fd = openSync(LOCK_PATH, "r")
  for (const end = performance.now() + LOCK_WAIT_MS; performance.now() < end; await Bun.sleep(LOCK_POLL_MS)) {
    if (tryLock(fd)) return { [Symbol.dispose]: () => closeSync(fd) }
  }
  closeSync(fd)
  throw new OvlError("host_in_use", "another `ovl node add` is changing the host", {
    hint: "wait until it has finished",
  })
}
