/** Runs ovl and systemd's programs for the installer. Their output never goes to the connection, which may be lost. */
import { OvlError, tryOr } from "../../../base/errors.ts"
import { parseJson, parseJsonOrNull } from "../../../base/json.ts"
import { failureSchema } from "../protocol.ts"

/** The installer's executable, which has no other path if it was copied. */
export const OWN_PROGRAM = `/proc/${process.pid}/exe`

/** Runs a program without the login's `OVL_*` variables, which the service would not get either. */
export function run(argv: string[], input = ""): { isOk: boolean; stdout: string; stderr: string } {
  const env = { PATH: process.env.PATH, OVL_API_URL: "off" }
  const ended = tryOr(null, () => Bun.spawnSync(argv, { env, stdin: Buffer.from(input) }))
  if (ended === null) return { isOk: false, stdout: "", stderr: `cannot run ${argv[0]}` }
  return { isOk: ended.success, stdout: ended.stdout.toString(), stderr: ended.stderr.toString().trim() }
}

/** Runs a command of ovl and returns its JSON document. Throws the command's error. */
export function ovlJson<Document>(program: string, args: readonly string[], input?: string): Document {
  const { stdout, stderr } = run([program, "--json", ...args], input)
  const document = parseJsonOrNull(stdout)
  if (document !== null) return document as Document
  const lastLine = stderr.split("\n").at(-1) ?? ""
  const failure = parseJson(failureSchema, lastLine)
  if (failure) throw OvlError.received(failure.error)
  throw new OvlError("host_unfit", `\`ovl ${args[0]}\` has ended without a result: ${lastLine || "it was killed"}`, {
    hint: "check the host's free memory, then repeat this command",
  })
}
