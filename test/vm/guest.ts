/** One virtual machine under QEMU's software emulation, controlled through its guest agent. */
import { copyFileSync, existsSync, readFileSync } from "node:fs"
import { join } from "node:path"
import { messageOf } from "../../src/base/errors.ts"
import { run } from "../support/host.ts"
import type { Image } from "./image.ts"
import type { Link } from "./link.ts"
import { Qmp } from "./qmp.ts"
import { type Seed, writeSeedDisk } from "./seed-disk.ts"
import { backOff } from "../support/wait.ts"

/** Emulation on a busy host is a hundred times slower than hardware. */
const COMMAND_TIMEOUT_MS = 600_000
const CONDITION_TIMEOUT_MS = 240_000
const POLL_MS = 1_000
const MEMORY_MEGABYTES = 1_024
/** The waits for a machine that counts its instructions are this many times as long. */
const COUNTING_PATIENCE = 10
const ENVIRONMENT = ["PATH=/usr/local/bin:/usr/sbin:/usr/bin", "HOME=/root", "DEBIAN_FRONTEND=noninteractive"]
/** Without five-level paging and `rep movsb` for copies, which QEMU emulates byte by byte. */
const CPU = "max,la57=off,erms=off,fsrm=off"
/** An emulated server may miss ovl's limit for an answer: a command that ends as unavailable is repeated. */
const PROLOGUE = `exec 2>&1; cd
ovl() {
  for _ in 1 2 3 4 5; do
    command ovl "$@" && return || status=$?
    [ $status = 6 ] || break
  done
  return $status
}`
const UNAVAILABLE = "ended-as-unavailable"
const SNAPSHOT = "saved"
const FAKETIME = "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1"

/** A prefix for QEMU's command. It gets its own /dev/shm, where libfaketime leaves files when it is killed. */
function withSlowClock(slowdown: number): string[] {
  if (!existsSync(FAKETIME)) throw new Error(`${FAKETIME} is missing: install the package faketime`)
  const environment = `LD_PRELOAD=${FAKETIME} FAKETIME='+0 x${1 / slowdown}'`
  return ["unshare", "--mount", "sh", "-ec", `mount -t tmpfs shm /dev/shm; ${environment} exec "$@"`, "sh"]
}

/** The memory of a new machine, and how its clocks run. */
export interface MachineOptions {
  memoryMegabytes?: number
  /** One second of the machine's clocks, and of the waits for it, lasts this many seconds. */
  slowdown?: number
  /** While the machine is busy, its clocks advance by a nanosecond for each instruction. `instructions` needs this. */
  countsInstructions?: boolean
}

export interface Hardware {
  image: Image
  /** A read-only disk with the packages. */
  media: string
  link: Link
  /** For disks, sockets and console logs. */
  directory: string
}

interface ExecStatus {
  exited: boolean
  exitcode?: number
  "out-data"?: string
}

export class Guest {
  readonly name: string
  readonly address: string
  readonly #hardware: Hardware
  #qemu: Bun.Subprocess | null = null
  #agent: Qmp | null = null
  #memoryMegabytes = MEMORY_MEGABYTES
  #slowdown = 1
  #countsInstructions = false
  #hasSeed = false

  constructor(name: string, address: string, hardware: Hardware) {
    this.name = name
    this.address = address
    this.#hardware = hardware
  }

  /** Runs a bash script as root and returns its output, errors included. Throws when a command fails. */
  async sh(script: string): Promise<string> {
    const arg = ["-ec", `${PROLOGUE}\n${script}`]
    const request = { path: "/bin/bash", arg, env: ENVIRONMENT, "capture-output": true }
    const started = await this.#ask<object>("guest-exec", request)
    const end = performance.now() + COMMAND_TIMEOUT_MS * this.#patience
    for (let pause = 50; performance.now() < end; pause = Math.min(pause * 2, POLL_MS)) {
      await backOff(pause)
      const { exited, exitcode, "out-data": data = "" } = await this.#ask<ExecStatus>("guest-exec-status", started)
      const output = Buffer.from(data, "base64").toString().trim()
      if (exitcode === 0) return output
      if (exited) throw new Error(`${this.name}: ${script}: exit ${exitcode ?? "by a signal"}\n${output}`)
    }
    throw new Error(`${this.name}: ${script}: timed out`)
  }

  /** Repeats a script until it succeeds. Throws its last failure after a timeout. */
  until(script: string): Promise<string> {
    return this.#retry(() => this.sh(script), CONDITION_TIMEOUT_MS)
  }

  /**
   * Repeats `ovl run -d` until it succeeds, or until the workload runs after an attempt that ended as unavailable. `enter`
   * is a prefix that enters the namespaces of a node.
   */
  async untilStarted(name: string, options: string, enter = ""): Promise<void> {
    const isRunning = async () =>
      new RegExp(` ${name} .* running `).test(await this.sh(`${enter} ovl ps --all-tenants`))
    // `env` goes past the function of the prologue, whose repeats would hide the first status.
    const start = `${enter} env ovl run -d --name ${name} ${options} || { [ $? = 6 ] && echo ${UNAVAILABLE}; }`
    let mayHaveStarted = false
    await this.#retry(async () => {
      if (mayHaveStarted && (await isRunning())) return
      const output = await this.sh(start)
      if (!output.endsWith(UNAVAILABLE)) return
      mayHaveStarted = true
      throw new Error(`${this.name}: ${start}\n${output}`)
    }, CONDITION_TIMEOUT_MS)
  }

  /** Returns how many instructions the machine has executed, in its kernel and in all its processes. */
  async instructions(): Promise<number> {
    if (!this.#countsInstructions) throw new Error(`${this.name} does not count instructions`)
    using monitor = await this.#monitor()
    return (await monitor.call<{ icount: number }>("query-replay", {}, COMMAND_TIMEOUT_MS)).icount
  }

  /** Boots with a new disk. cloud-init runs only on a machine with a seed. */
  async create(options: MachineOptions, seed?: Seed): Promise<void> {
    const { memoryMegabytes = MEMORY_MEGABYTES, slowdown = 1, countsInstructions = false } = options
    await this.cutPower()
    this.#memoryMegabytes = memoryMegabytes
    this.#slowdown = slowdown
    this.#countsInstructions = countsInstructions
    this.#hasSeed = seed !== undefined
    if (seed) writeSeedDisk(this.#file("seed"), seed)
    run(["qemu-img", "create", "-f", "qcow2", "-F", "raw", "-b", this.#hardware.image.disk, this.#file("qcow2")])
    await this.boot()
  }

  /** Resolves when systemd has started all units, or has failed to. */
  async boot(): Promise<void> {
    await this.#start([])
    await this.until("systemctl is-system-running --wait | grep -E 'running|degraded'")
  }

  async shutDown(): Promise<void> {
    await this.sh("systemd-run --quiet --on-active=2 --timer-property=AccuracySec=1 systemctl poweroff")
    const qemu = this.#qemu!
    const timer = setTimeout(() => qemu.kill("SIGKILL"), COMMAND_TIMEOUT_MS * this.#patience)
    const status = await qemu.exited.finally(() => clearTimeout(timer))
    if (status !== 0) throw new Error(`${this.name} does not shut down`)
  }

  async reboot(): Promise<void> {
    await this.shutDown()
    await this.boot()
  }

  /** Loses the guest's page cache, but nothing that it has sent to its disk. */
  async cutPower(): Promise<void> {
    this.#qemu?.kill("SIGKILL")
    await this.#qemu?.exited
  }

  /** Saves memory and disk into `directory`, and turns the machine off. */
  async suspend(directory: string): Promise<void> {
    using monitor = await this.#monitor()
    await monitor.call("stop", {}, COMMAND_TIMEOUT_MS)
    const save = { "command-line": `savevm ${SNAPSHOT}` }
    const error = await monitor.call<string>("human-monitor-command", save, COMMAND_TIMEOUT_MS)
    if (error !== "") throw new Error(`${this.name}: savevm: ${error}`)
    this.#qemu!.kill()
    await this.#qemu!.exited
    copyFileSync(this.#file("qcow2"), join(directory, this.name))
  }

  /** Continues from the state that `suspend` saved, with the present time. */
  async resume(directory: string): Promise<void> {
    await this.cutPower()
    this.#memoryMegabytes = MEMORY_MEGABYTES
    this.#slowdown = 1
    this.#countsInstructions = false
    this.#hasSeed = false
    copyFileSync(join(directory, this.name), this.#file("qcow2"))
    // The saved disk names its image by an absolute path, and the checkout may have moved since.
    run(["qemu-img", "rebase", "-u", "-F", "raw", "-b", this.#hardware.image.disk, this.#file("qcow2")])
    await this.#start(["-loadvm", SNAPSHOT])
    await this.sh(`date -s @${Date.now() / 1_000}`)
  }

  async #start(extra: string[]): Promise<void> {
    const clock = this.#slowdown === 1 ? [] : withSlowClock(this.#slowdown)
    // The machine ends with this process, however that ends. It has its own session, because the scheduler would
    // otherwise give all machines one share together.
    const prefix = ["setsid", "setpriv", "--pdeathsig", "KILL"]
    const command = [...prefix, ...clock, "qemu-system-x86_64", ...this.#options(), ...extra]
    this.#qemu = Bun.spawn(command, { stdout: "ignore", stderr: Bun.file(this.#file("errors")) })
    try {
      const agent = await this.#retry(() => Qmp.connect(this.#file("agent")), CONDITION_TIMEOUT_MS)
      await this.#retry(() => agent.call("guest-ping", {}, 5 * POLL_MS), COMMAND_TIMEOUT_MS)
      this.#agent = agent
    } catch (error) {
      const output = ["errors", "console"].map((kind) => readFileSync(this.#file(kind), { flag: "a+" })).join("")
      throw new Error(`${this.name} does not start: ${messageOf(error)}\n${output.slice(-2_000)}`)
    }
  }

  #options(): string[] {
    const { image, media, link } = this.#hardware
    const mac = `52:54:00:00:01:${this.address.split(".")[3]!.padStart(2, "0")}`
    const boot = "console=ttyS0 quiet mitigations=off tsc=reliable no_timer_check net.ifnames=0 panic=-1"
    return [
      [
        "-nodefaults",
        "-no-user-config",
        "-no-reboot",
        "-display",
        "none",
        "-M",
        "q35",
        "-m",
        `${this.#memoryMegabytes}`,
      ],
      ["-accel", "tcg,tb-size=512", "-cpu", CPU, "-device", "virtio-rng-pci"],
      this.#countsInstructions ? ["-icount", "shift=0"] : [],
      ["-kernel", image.kernel, "-initrd", image.initramfs],
      ["-append", `${boot} machine=${this.name} address=${this.address}${this.#hasSeed ? "" : " cloud-init=disabled"}`],
      ["-drive", `file=${this.#file("qcow2")},if=virtio,cache=unsafe`],
      ["-drive", `file=${media},if=virtio,format=raw,readonly=on`],
      this.#hasSeed ? ["-drive", `file=${this.#file("seed")},if=virtio,format=raw,readonly=on`] : [],
      ["-netdev", `stream,id=link,server=off,addr.type=unix,addr.path=${link.path}`],
      ["-device", `virtio-net-pci,netdev=link,mac=${mac},romfile=`],
      ["-chardev", `socket,id=agent,path=${this.#file("agent")},server=on,wait=off`],
      ["-device", "virtio-serial-pci", "-device", "virtserialport,chardev=agent,name=org.qemu.guest_agent.0"],
      ["-serial", `file:${this.#file("console")}`, "-qmp", `unix:${this.#file("monitor")},server=on,wait=off`],
    ].flat()
  }

  /** The factor for all waits. */
  get #patience(): number {
    return this.#slowdown * (this.#countsInstructions ? COUNTING_PATIENCE : 1)
  }

  /** QEMU serves one connection at a time. */
  async #monitor(): Promise<Qmp> {
    const monitor = await Qmp.connect(this.#file("monitor"))
    await monitor.call("qmp_capabilities", {}, COMMAND_TIMEOUT_MS)
    return monitor
  }

  #ask<T>(command: string, args: object): Promise<T> {
    if (this.#agent === null) throw new Error(`${this.name} has not started`)
    return this.#agent.call<T>(command, args, CONDITION_TIMEOUT_MS * this.#patience)
  }

  /** Gives up at once when the machine is off. */
  async #retry<T>(attempt: () => Promise<T>, timeoutMs: number): Promise<T> {
    const end = performance.now() + timeoutMs * this.#patience
    for (; ; await backOff(POLL_MS)) {
      try {
        return await attempt()
      } catch (error) {
        const isOn = this.#qemu?.exitCode === null && this.#qemu.signalCode === null
        if (!isOn || performance.now() > end) throw error
      }
    }
  }

  #file(kind: string): string {
    return join(this.#hardware.directory, `${this.name}.${kind}`)
  }
}
