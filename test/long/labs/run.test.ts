/** `ovl lab run` for each kind of caller: signals, terminals, parallel runs and failed starts. */
import { afterEach, describe, expect, setDefaultTimeout, test } from "bun:test"
import { CALLERS, RunMachine } from "../../netns/lab-runs.ts"
import { describeUnless, noUserNamespaces } from "../../support/needs.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(180_000)

const WAIT_MS = 60_000
const LAB = `name: small
networks: { lan: { subnet: 10.9.0.0/24 } }
workloads:
  client: { network: lan }
  peer: { network: lan }
`
const FILES = {
  "lab.yaml": LAB,
  "slow.yaml": `${LAB}  slow: { network: lan, command: sleep infinity, ready: 80, ready-timeout: 1h }\n`,
  "broken.yaml": `${LAB}  db: { network: lan, command: "echo no disk; exit 3", ready: 80 }\n`,
}

describeUnless(noUserNamespaces())("lab run", () => {
  const machine = new RunMachine(FILES)
  const isClean = () => machine.leftovers().length === 0
  afterEach(() => until(isClean, () => `nothing is left of ${machine.leftovers().join("\n")}`, WAIT_MS))

  describe.each(Object.entries(CALLERS))("as %s", (caller, { prefix, uid }) => {
    const RUN = `${prefix} ovl lab run lab.yaml --in client --`

    test("the command has the caller's user, and its lab commands have their streams and status", async () => {
      const script = `id -u; touch of-${caller}; echo in | ovl lab exec peer sh -c "cat; exit 9"`
      expect(await machine.sh(`${RUN} sh -c '${script}'`)).toEqual({ status: 9, stdout: `${uid}\nin\n`, stderr: "" })
      expect(await machine.output(`stat -c %u of-${caller}`)).toBe(`${uid}\n`)
    })

    test("lab commands and `ovl ui` find the run without its variables", async () => {
      const script = "env -i PATH=$PATH ovl lab exec peer hostname; env -i PATH=$PATH ovl ui; true"
      expect(await machine.output(`${RUN} sh -ec '${script}'`)).toMatch(/^peer\n.*#login=/s)
    })

    test("a killed command gives 137, and its detached children end with the lab", async () => {
      const { status } = await machine.sh(
        `${prefix} ovl lab run lab.yaml -- sh -c 'setsid sleep infinity & kill -9 $$'`,
      )
      expect({ status, left: machine.leftovers() }).toEqual({ status: 137, left: [] })
    })

    test("SIGKILL of the whole process group removes the lab", async () => {
      const { status } = await machine.sh(`setsid ${RUN} ovl lab exec peer sh -c 'touch ${caller}; sleep infinity' &
        until [ -e ${caller} ]; do sleep 0.1; done; kill -9 -$!; wait $!`)
      expect(status).toBe(137)
    })

    test.each([
      ["SIGKILL", "namespaces", 137],
      ["SIGKILL", "nodes", 137],
      ["SIGKILL", "commands", 137],
      ["SIGTERM", "nodes", 143],
      ["SIGINT", "commands", 130],
    ] as const)("%s during the step %s removes the lab", async (signal, step, expected) => {
      const run = machine.start(`exec ${prefix} ovl lab run -v slow.yaml -- true 2>&1`)
      await run.waitForOutput(step, WAIT_MS)
      run.signal(signal)
      expect((await run.ended).status).toBe(expected)
      if (signal !== "SIGKILL") expect(machine.leftovers()).toEqual([])
    })

    test("Ctrl-C on a terminal reaches the command, whose handler still has the lab", async () => {
      const handler = "trap 'ovl lab exec peer hostname; exit 5' INT"
      machine.write(
        "tty.sh",
        `${handler}; echo asks; read word < /dev/tty; ovl lab exec peer sh -c "echo got-$word; exec sleep infinity"`,
      )
      const run = machine.start(`exec script -qec 'exec ${RUN} sh tty.sh' /dev/null`)
      await run.waitForOutput("asks", WAIT_MS)
      run.write("yes\n")
      await run.waitForOutput("got-yes", WAIT_MS)
      run.write("\x03")
      expect(await run.ended).toMatchObject({ status: 5, stdout: expect.stringContaining("peer\r\n") })
    })

    test("two runs in parallel do not meet", async () => {
      const report = "ovl lab ls -q | wc -l; ping -c1 -W2 peer > /dev/null && echo reached || echo cut"
      const cut = machine.start(`${RUN} sh -c 'ovl lab partition client peer; echo up; read _; ${report}'`)
      const whole = machine.start(`${RUN} sh -c 'echo up; read _; ${report}'`)
      for (const run of [cut, whole]) await run.waitForOutput("up", WAIT_MS)
      whole.closeInput()
      expect((await whole.ended).stdout).toBe("up\n1\nreached\n")
      cut.closeInput()
      expect((await cut.ended).stdout).toBe("up\n1\ncut\n")
    })
  })

  test.each([
    ["broken.yaml -- echo ran", 1, "exited with status 3:\n    no disk"],
    ["lab.yaml --in nope -- echo ran", 3, "its workloads: client, peer"],
    ["lab.yaml -- no-such-program", 127, "command not found"],
  ])("lab run %s fails with its cause", async (words, status, cause) => {
    const result = await machine.sh(`ovl lab run ${words}`)
    expect(result).toEqual({ status, stdout: "", stderr: expect.stringContaining(cause) })
  })

  test("SIGTERM goes to the command", async () => {
    const run = machine.start(`exec ovl lab run lab.yaml -- sh -c 'trap "exit 6" TERM; echo up; sleep infinity & wait'`)
    await run.waitForOutput("up", WAIT_MS)
    run.signal("SIGTERM")
    expect((await run.ended).status).toBe(6)
  })

  test("a signal to ovl's process group reaches the command once", async () => {
    const count =
      'trap "echo interrupted" INT; trap "echo marker" USR2; trap exit USR1; echo $$ > pid; echo up; while :; do sleep 0.1 & wait; done'
    const run = machine.start(`exec setsid ovl lab run lab.yaml -- sh -c '${count}'`)
    await run.waitForOutput("up", WAIT_MS)
    // Two signals in quick succession merge into one, so ovl is held until a direct one would have arrived.
    run.signal("SIGSTOP")
    await machine.output(`kill -INT -${run.innerPid}; kill -USR2 $(cat pid)`)
    await run.waitForOutput("marker", WAIT_MS)
    run.signal("SIGCONT")
    await run.waitForOutput("interrupted", WAIT_MS)
    run.signal("SIGUSR1")
    expect((await run.ended).stdout).toBe("up\nmarker\ninterrupted\n")
  })

  test("without root and without --in, the command has a loopback interface", async () => {
    expect(await machine.output(`${CALLERS.nobody.prefix} ovl lab run lab.yaml -- ip -o addr`)).toContain("127.0.0.1")
  })

  test("SIGKILL of sudo ends the run", async () => {
    machine.write("sudo", `#!/bin/sh\n${CALLERS.sudo.prefix} "$@"\nexit`)
    const sudo = machine.start("chmod +x sudo; exec ./sudo ovl lab run lab.yaml -- sh -c 'echo up; sleep infinity'")
    await sudo.waitForOutput("up", WAIT_MS)
    expect(isClean()).toBe(false)
    sudo.signal("SIGKILL")
    await until(isClean, "the lab is removed", WAIT_MS)
  })

  test("a process outside the command cannot delegate lab commands", async () => {
    const run = machine.start(`${CALLERS.sudo.prefix} ovl lab run lab.yaml -- sh -c 'echo $OVL_LAB_RUN_SOCKET; cat'`)
    await run.waitForOutput("\n", WAIT_MS)
    const outside = await machine.sh(
      `OVL_LAB_RUN_SOCKET=${run.stdout.trim()} ${CALLERS.nobody.prefix} ovl lab ls --json`,
    )
    run.closeInput()
    expect(outside).toEqual({ status: 6, stdout: "", stderr: expect.stringContaining("lab_run_unreachable") })
  })

  test("the next run removes a lab whose watchdog was killed too", async () => {
    const run = machine.start("exec ovl lab run lab.yaml -- sh -c 'echo up; cat'")
    await run.waitForOutput("up", WAIT_MS)
    await machine.output(
      `kill -9 $(ps -o pid=,args= --ppid ${run.innerPid} | awk '/__lab-remove/ {print $1}') ${run.innerPid}`,
    )
    await run.ended
    expect(await machine.output("ovl lab ls -q")).toStartWith("run-")
    expect(await machine.output("ovl lab run lab.yaml -- true; ovl lab ls -q")).toBe("")
  })

  test("a script with its own up, verify and down means the run's lab, and leaves the user's lab alone", async () => {
    await machine.output("ovl lab up -q lab.yaml")
    const script = "ovl lab kill peer; ovl lab up; ovl lab verify lab.yaml; ovl lab kill peer; ovl lab down lab.yaml"
    const run = machine.start(`ovl lab run lab.yaml --in client -- sh -ec '${script}; echo finished; cat'`)
    await run.waitForOutput("finished", WAIT_MS)
    expect(await machine.output("ovl lab exec peer hostname; ovl lab down")).toBe("peer\n")
    run.closeInput()
    expect((await run.ended).status).toBe(0)
  })
})
