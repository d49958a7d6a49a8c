/** The OpenPGP key that signs a release. gpg holds the secret, so a passphrase or a smartcard works through its agent. */
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { run } from "../packaging/platforms.ts"

const DIGEST = "SHA256"

export class SigningKey implements Disposable {
  readonly fingerprint: string
  readonly #scratch = mkdtempSync(join(tmpdir(), "ovl-key-"))
  readonly #env = { ...process.env }
  readonly #hasOwnKeyring: boolean

  /**
   * `name` selects one key of the caller's keyring. With `secret`, an exported secret key, a temporary keyring takes the
   * place of the caller's. Throws unless the key can sign.
   */
  constructor(name: string, secret: string | null) {
    this.#hasOwnKeyring = secret !== null
    try {
      if (secret !== null) this.#importSecret(secret)
      this.fingerprint = this.#find(name)
      this.#trySigning()
    } catch (error) {
      this[Symbol.dispose]()
      throw error
    }
  }

  publicKey(form: "armored" | "binary"): Buffer {
    const file = join(this.#scratch, form)
    const armor = form === "armored" ? "--armor" : "--no-armor"
    this.#gpg("--export", armor, "--export-options", "export-minimal", "--output", file, this.fingerprint)
    return readFileSync(file)
  }

  signDetached(file: string, signature = `${file}.asc`): void {
    this.#sign("--detach-sign", file, signature)
  }

  /** Writes `signed`, which has both the text of `file` and its signature. */
  signInline(file: string, signed: string): void {
    this.#sign("--clearsign", file, signed)
  }

  /** Adds a signature to the package. Throws if rpm cannot verify it, as rpm supports fewer kinds of keys than gpg. */
  signRpm(file: string): void {
    const macros = { __gpg: Bun.which("gpg"), _gpg_name: this.fingerprint, _gpg_digest_algo: DIGEST }
    const defines = Object.entries(macros).flatMap(([name, value]) => ["--define", `${name} ${value}`])
    run("rpmsign", ["--addsign", ...defines, file], this.#env)

    const publicKey = join(this.#scratch, "rpm.asc")
    writeFileSync(publicKey, this.publicKey("armored"))
    const database = ["--dbpath", join(this.#scratch, "rpm")]
    run("rpmkeys", ["--import", ...database, publicKey])
    run("rpmkeys", ["--checksig", ...database, "--define", "_pkgverify_level all", file])
  }

  [Symbol.dispose](): void {
    try {
      if (this.#hasOwnKeyring) run("gpgconf", ["--kill", "all"], this.#env)
    } finally {
      rmSync(this.#scratch, { recursive: true, force: true })
    }
  }

  #importSecret(secret: string): void {
    this.#env.GNUPGHOME = join(this.#scratch, "gnupg")
    mkdirSync(this.#env.GNUPGHOME, { mode: 0o700 })
    const { success } = Bun.spawnSync(["gpg", "--batch", "--import"], { env: this.#env, stdin: Buffer.from(secret) })
    if (!success) throw new Error("RELEASE_SECRET_KEY is not a key\nhint: gpg --armor --export-secret-keys FINGERPRINT")
  }

  #find(name: string): string {
    const command = ["gpg", "--batch", "--with-colons", "--list-secret-keys", "--", name]
    const listing = Bun.spawnSync(command, { env: this.#env }).stdout.toString()
    const fingerprints = [...listing.matchAll(/^sec:.*\nfpr:+(\w+):/gm)].map(([, fingerprint]) => fingerprint!)
    if (fingerprints.length === 1) return fingerprints[0]!
    const count = fingerprints.length === 0 ? "no secret key" : `${fingerprints.length} secret keys`
    throw new Error(`RELEASE_KEY: gpg has ${count} for "${name}"\nhint: take a fingerprint from gpg --list-secret-keys`)
  }

  #trySigning(): void {
    try {
      this.signDetached(import.meta.path, join(this.#scratch, "trial.asc"))
    } catch (error) {
      const reason = (error as Error).message.split("\n").at(-1)
      const hint = "the key must not have expired; for a key with a passphrase, set GPG_TTY=$(tty)"
      throw new Error(`the key ${this.fingerprint} cannot sign: ${reason}\nhint: ${hint}`)
    }
  }

  #sign(command: string, file: string, output: string): void {
    this.#gpg(command, "--armor", "--local-user", this.fingerprint, "--digest-algo", DIGEST, "--output", output, file)
  }

  #gpg(command: string, ...args: string[]): void {
    run("gpg", [command, "--batch", "--yes", ...args], this.#env)
  }
}
