/** The executables that `ovl node add` can copy: that of `--binary`, and its own. */
import { createHash } from "node:crypto"
import { OvlError } from "../../base/errors.ts"
import { isOvl } from "../install/installed-files.ts"
import { usageError } from "../usage-error.ts"

export interface Executable {
  bytes: Uint8Array
  sha256: string
  /** The system that runs the executable, as `uname -sm` prints it. */
  platform: string
}

/** The platforms by the field `e_machine` of the ELF header (elf(5)). */
const PLATFORMS: Readonly<Record<number, string>> = { 62: "Linux x86_64", 183: "Linux aarch64" }
const ELF_MAGIC = "\x7fELF"
const MACHINE_OFFSET = 18

/** `name` is the file's name for an error. Errors: option_value_invalid (usage). */
export function executableOf(bytes: Uint8Array, name: string): Executable {
  const file = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length)
  const isElf = file.length > MACHINE_OFFSET + 1 && file.toString("latin1", 0, ELF_MAGIC.length) === ELF_MAGIC
  const platform = isElf && isOvl(file) && PLATFORMS[file.readUInt16LE(MACHINE_OFFSET)]
  if (platform) return { bytes, platform, sha256: createHash("sha256").update(bytes).digest("hex") }
  throw usageError(
    "option_value_invalid",
    `--binary: ${name} is not an executable of ovl`,
    "unpack the tarball for the host's processor, and name the file `ovl` in it",
  )
}

/** Returns the first executable that runs on `platform`. Errors: host_unfit. */
export function executableFor(platform: string, executables: readonly Executable[]): Executable {
  const found = executables.find((each) => each.platform === platform)
  if (found) return found
  const supported = Object.values(PLATFORMS)
  throw new OvlError("host_unfit", `the host is ${platform}, and the executable is for ${executables[0]?.platform}`, {
    hint: supported.includes(platform)
      ? "unpack the tarball for the host's processor, and pass its file `ovl` with --binary"
      : `the supported systems are ${supported.join(" and ")}`,
  })
}
