/** Labs of ordinary users: the samples, the tour, the lesson, several users, kills, and restricted machines. */
import { expect, setDefaultTimeout, test } from "bun:test"
import { readdirSync } from "node:fs"
import { join } from "node:path"
import { availableImplementation } from "../../../src/kernel/tunnel/wireguard.ts"
import { startBrowser } from "../../support/browser.ts"
import { readPages } from "../../support/console-page.ts"
import { ROOT } from "../../support/environment.ts"
import { describeUnless, notInstalled, noUserNamespaces, testUnless } from "../../support/needs.ts"
import { differences, runPage } from "../../support/page-runner.ts"
import { mountPackages } from "../../support/unpacked-packages.ts"
import { NOBODY, startSharedMachine, User } from "../../support/users.ts"
import { until } from "../../support/wait.ts"

setDefaultTimeout(240_000)

const describeForUsers = describeUnless(noUserNamespaces())
const SAMPLES = readdirSync(join(ROOT, "labs")).filter((file) => file.endsWith(".yaml") && file !== "frr.yaml")
const HAS_WIREGUARD = availableImplementation() === "kernel" ? "the kernel has WireGuard" : null
const SMALL = `name: small
nodes: { n1: }
networks: { red: }
workloads: { a: { node: n1, network: red, command: sleep 9999 } }
`
const UP = `ovl lab up -q <(echo '${SMALL}')`

describeForUsers("an ordinary user", () => {
  test.each(SAMPLES)("verifies the sample %s", async (file) => {
    await using machine = await startSharedMachine("open")
    expect(new User(machine).sh(`ovl lab up -q labs/${file}; ovl lab verify -q`)).toContain(" passed, 0 failed")
  })

  test("follows the tour", async () => {
    const path = "docs/labs/tour.md"
    expect(differences(path, await runPage(readPages(ROOT).get(path)!, NOBODY))).toBe("")
  })

  testUnless(notInstalled("chromium-headless-shell"))("completes the lesson in a browser", async () => {
    await using machine = await startSharedMachine("closed")
    const user = new User(machine)
    const address = user.sh("ovl lab up 2>&1 | tail -1")
    const browser = await startBrowser(machine)
    const page = await browser.open()
    try {
      await page.goto(address)
      for (let step = 1; step <= 7; step++) {
        await page.getByRole("button", { name: String(step), exact: true }).click()
        await page.getByText("Waiting for you").waitFor()
        for (const line of await page.locator(".step .command code").allTextContents()) user.sh(line)
        await page.locator(".step .note.ok").waitFor()
      }
    } finally {
      await browser.close()
    }
  })

  test("gives a workload files below directories of root", async () => {
    await using machine = await startSharedMachine("closed")
    const user = new User(machine)
    user.sh(
      `echo text > file; ovl lab up -q -`,
      SMALL.replace("command:", "files: [file:/etc/new/a, file:/new], command:"),
    )
    expect(user.sh("ovl lab exec a cat /etc/new/a /new")).toBe("text\ntext")
  })

  test("is told of a working directory that the running labs do not see", async () => {
    await using machine = await startSharedMachine("closed")
    const user = new User(machine)
    user.sh(`mkdir later; ${UP}`)
    new User(machine, 0).sh("mount -t tmpfs later later")
    expect(user.try("cd later; ovl lab ls").stderr).toContain("your running labs do not see")
  })

  testUnless(HAS_WIREGUARD)("cannot add a secure network where /dev/net/tun is closed", async () => {
    await using machine = await startSharedMachine("closed")
    const refusal = new User(machine).try(`${UP}; ovl lab exec n1 ovl network create s --secure`)
    expect(refusal).toMatchObject({ status: 5, stderr: expect.stringContaining("start the lab with sudo") })
  })

  test("gets the refusal of a datagram from the service's address", async () => {
    await using machine = await startSharedMachine("closed")
    const user = new User(machine)
    const services = "services: { s: { port: 53/udp, select: 'label:a=b', vip: 10.1.0.100 } }"
    user.sh("ovl lab up -q -", SMALL.replace("red: }", `red: { subnet: 10.1.0.0/24, ${services} } }`))
    const script = `
from socket import *
setdefaulttimeout(20)
errors, udp = socket(AF_INET, SOCK_RAW, IPPROTO_ICMP), socket(AF_INET, SOCK_DGRAM)
udp.connect(("10.1.0.100", 53))
udp.send(b"x")
print(errors.recvfrom(99)[1][0])
udp.recv(1)`
    expect(user.try(`ovl lab exec a python3 -c '${script}'`)).toMatchObject({
      stdout: "10.1.0.100\n",
      stderr: expect.stringContaining("ConnectionRefusedError"),
    })
  })
})

describeForUsers("on a shared machine", () => {
  test("root and two users have labs of one name, each with its own store and page", async () => {
    await using machine = await startSharedMachine("closed")
    const users = [NOBODY, 0, 12_345].map((uid) => new User(machine, uid))
    for (const [at, user] of users.entries()) user.sh(`${UP}; ovl lab exec n1 ovl kv put owner ${at}`)
    expect(users.map((user) => new URL(user.sh("ovl ui")).port)).toEqual(["8520", "8521", "8522"])
    const owners = users.map((user) => user.sh("ovl lab exec n1 ovl kv get owner; ovl lab down --all >&2"))
    expect(owners).toEqual(["0", "1", "2"])
  })

  test("the port of a page stays taken while its daemon is down, and ends with its lab", async () => {
    await using machine = await startSharedMachine("closed")
    const user = new User(machine)
    const isListening = () => machine.run("ss -ltn").includes("127.0.0.1:8520")
    const page = "curl -sf http://127.0.0.1:8520/ui/"
    user.sh(`${UP}; ovl ui; ovl lab exec n1 sh -c 'kill -KILL $(cat /run/ovl/ovl.pid)'`)
    await until(() => user.try(page).status !== 0, "the page ends")
    user.sh(`${UP} --name other`)
    expect(isListening()).toBe(true)
    user.sh(`${UP}; ovl ui --name small; ${page}; ovl lab down --name small`)
    await until(() => !isListening(), "the port is closed")
  })

  test("labs that start at the same time share one keeper, which ends with the last", async () => {
    await using machine = await startSharedMachine("closed")
    const user = new User(machine)
    user.sh(`for name in a b c; do ${UP} --name $name & done; wait`)
    expect(user.sh("ovl lab down --name a >&2; ovl lab ls -q")).toBe("b\nc")
    expect(user.processes().filter(({ command }) => command.includes("__lab-keeper"))).toHaveLength(1)
    user.sh("ovl lab down --all")
    await until(() => user.processes().length === 0, "the user's processes end")
  })

  test.each([
    ["the keeper", /__lab-keeper/, "true"],
    ["the guard", /__lab-end/, "true"],
    ["all of ovl, and the next command", /\/ovl /, "ovl lab ls"],
  ])("nothing is left after a kill of %s", async (_, victims, next) => {
    await using machine = await startSharedMachine("closed")
    const user = new User(machine)
    user.sh(UP)
    const pids = user.processes().flatMap(({ pid, command }) => (victims.test(command) ? pid : []))
    user.sh(`kill -STOP ${pids.join(" ")}; kill -KILL ${pids.join(" ")}`)
    await until(() => !user.processes().some(({ pid }) => pids.includes(pid)), "the killed processes end")
    user.sh(next)
    await until(() => user.processes().length === 0, "the user's processes end")
  })

  test("nothing is left after a kill of a command that has no lab yet", async () => {
    await using machine = await startSharedMachine("closed")
    const user = new User(machine)
    const up = user.start("exec ovl lab up -")
    await until(() => user.processes().some(({ command }) => command.includes("__lab-user")), "the command enters")
    up.signal("SIGKILL")
    await until(() => user.processes().length === 0, "the user's processes end")
  })
})

describeForUsers("a lab is refused in one line, and nothing is left,", () => {
  async function expectRefusal(user: User, script: string, cause: string): Promise<void> {
    const stderr = expect.stringMatching(new RegExp(`^ovl: .*${cause}.*: start the lab with sudo\n$`))
    expect(user.try(script)).toEqual({ status: 5, stdout: "", stderr })
    await until(() => user.processes().length === 0, "the user's processes end")
  }

  test("with an image", async () => {
    await using machine = await startSharedMachine("open")
    await expectRefusal(new User(machine), UP.replace("command: sleep 9999", "image: busybox"), "a has an image")
  })

  test("with FRR", async () => {
    await using machine = await startSharedMachine("open")
    mountPackages(machine, join(ROOT, ".cache/frr"))
    await expectRefusal(new User(machine), "ovl lab up labs/frr.yaml", "r1 runs watchfrr")
  })

  testUnless(HAS_WIREGUARD)("with a tunnel, where /dev/net/tun is closed", async () => {
    await using machine = await startSharedMachine("closed")
    for (const name of ["secure", "sites"])
      await expectRefusal(new User(machine), `ovl lab up labs/${name}.yaml`, "cannot open /dev/net/tun")
  })

  test("where no user namespace can be created", async () => {
    await using machine = await startSharedMachine("open")
    // The limit is that of the test's own user namespace, and the second unshare uses it up.
    const limited = "echo 1 > /proc/sys/user/max_user_namespaces; unshare --map-user=7 --map-group=7 ovl lab up"
    await expectRefusal(new User(machine), `unshare -Ur sh -ec '${limited}'`, "a limit of `sysctl user`")
  })

  test("where a container hides a part of /sys", async () => {
    await using machine = await startSharedMachine("open")
    machine.sh("for sys in $(findmnt -nlt sysfs -o TARGET); do mount -t tmpfs mask $sys/kernel; done")
    await expectRefusal(new User(machine), UP, "mount /sys")
  })
})

describeForUsers("root of a user namespace that was made by hand", () => {
  test.each(["-Ur", "-Urm"])("is told that it lacks rights under unshare %s", async (options) => {
    await using machine = await startSharedMachine("open")
    expect(new User(machine).try(`unshare ${options} ovl lab up labs/ospf.yaml`)).toMatchObject({
      status: 5,
      stderr: expect.stringContaining("root has no right to them here"),
    })
  })
})
