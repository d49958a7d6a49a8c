/** Starts that must fail: each with its own error code and without leftovers. Also hosts that only look unsuitable. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { existsSync } from "node:fs"
import { ovlCommand, TestCluster, type TestNode } from "../support/cluster.ts"
import { inventory } from "../support/inventory.ts"
import type { CommandResult } from "../support/host.ts"
import { describeAsRoot } from "../support/needs.ts"

describeAsRoot("a failing start", () => {
  let cluster: TestCluster
  let one: TestNode
  let two: TestNode
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"], start: false })
    one = cluster.node("n1")
    two = cluster.node("n2")
    await one.serve()
  })
  afterAll(() => cluster.close())

  /** Exit status and code of a start on the second node; checks that it leaves nothing. */
  const start = (extra: string, path?: string) => {
    const before = inventory(two.machine, [two.dataDir])
    const words = `--json serve --name n2 --advertise ${two.address} ${extra}`.trim().split(" ")
    const done = two.machine.try([...(path ? ["env", `PATH=${path}`] : []), ...ovlCommand(), ...words])
    const last = done.stderr.trim().split("\n").at(-1) ?? ""
    const { error } = JSON.parse(last) as { error: { code: string; message: string; hint: string } }
    expect(error.hint).not.toBe("")
    expect(error.message).toMatch(/: /)
    expect(done.stdout).toBe("")
    expect(withoutRunDir(inventory(two.machine, [two.dataDir]))).toBe(withoutRunDir(before))
    return `${done.status} ${error.code}`
  }
  const withoutRunDir = (text: string) =>
    text
      .split("\n")
      .filter((line) => !/^\/run\/ovl|\/data(\/tmp)? d \d+$/.test(line))
      .join("\n")

  test("invalid names, addresses and ports are rejected", () => {
    expect(start("--name -x")).toMatch(/^2 /)
    expect(start("--advertise here")).toBe("2 option_value_invalid")
    expect(start("--http 127.0.0.1")).toBe("2 option_value_invalid")
    expect(start("--dns 8600")).toBe("2 option_value_invalid")
    expect(start("--bind 0.0.0.0:99999")).toBe("2 option_value_invalid")
    expect(start("--bind 192.168.1.51:8300")).toBe("2 address_not_local")
    expect(start("--http 192.168.1.51:8500")).toMatch(/^\d address_/)
    expect(start("--socket /run/x.sock")).toBe("2 socket_not_chosen")
  })

  test("an invalid token is rejected before anything is created", () => {
    const before = inventory(two.machine, ["/run", two.dataDir])
    const done = two.machine.try([
      ...ovlCommand(),
      ...`--json join ${one.address} --token abc --run-dir /run/unmade --data-dir ${two.dataDir}/unmade`.split(" "),
    ])
    expect([done.status, JSON.parse(done.stderr).error.code]).toEqual([5, "token_malformed"])
    expect(inventory(two.machine, ["/run", two.dataDir])).toBe(before)
  })

  test("a used port is reported, for the API, DNS and other nodes", async () => {
    const holder = two.machine.start([
      process.execPath,
      "-e",
      'await Bun.udpSocket({ port: 8600 }); for (const p of [8500, 8300]) require("net").createServer().listen(p, "0.0.0.0", () => console.log(p))',
    ])
    await holder.waitForOutput(/8500[\s\S]*8300|8300[\s\S]*8500/)
    expect(start("")).toBe("4 port_in_use")
    expect(start("--bind 0.0.0.0:8301")).toBe("4 port_in_use")
    expect(start("--http off")).toBe("4 port_in_use")
    expect(start("--http off --bind 0.0.0.0:8301 --dns 127.0.0.1:8600")).toBe("4 port_in_use")
    holder.signal("SIGKILL")
    await holder.ended
  })

  test("a port that is used for IPv6 only is no problem, unless the node's address is IPv6", async () => {
    two.machine.run("ip addr add 2001:db8::2/64 dev eth0 nodad")
    const listen =
      'require("net").createServer().listen({ port: 8300, host: "::", ipv6Only: true }, () => console.log(1))'
    const holder = two.machine.start([process.execPath, "-e", listen])
    await holder.waitForOutput(/1/)
    await two.serve()
    expect(two.machine.run("ss -Hltn sport 8300")).toContain("0.0.0.0:8300")
    await two.stop()
    const done = two.machine.try([...ovlCommand(), "serve", "--advertise", "2001:db8::2"])
    expect([done.status, done.stderr]).toEqual([4, expect.stringContaining("[::]:8300: the port is in use")])
    two.ovl("down --all")
    holder.signal("SIGKILL")
    await holder.ended
  })

  test("a data or run directory of a running daemon is rejected", () => {
    const second = one.try(`--json serve --run-dir /run/second --http off --bind 0.0.0.0:8400`)
    expect(second.status).toBe(4)
    expect(JSON.parse(second.stderr.trim().split("\n").at(-1)!)).toMatchObject({
      error: { code: expect.stringMatching(/in_use|running|locked/) },
    })
    const same = one.try("--json serve --data-dir /run/other --http off")
    expect(same.status).toBe(4)
    expect(JSON.parse(same.stderr.trim().split("\n").at(-1)!)).toMatchObject({ error: { code: "daemon_running" } })
    // Only a daemon that starts warns about a low limit of open files.
    expect(second.stderr + same.stderr).not.toContain("open files")
    expect(one.try("status").status).toBe(0)
    one.machine.run("rm -rf /run/second /run/other")
  })

  test("a data directory that is read-only, a file, or full is rejected", async () => {
    await on(two.dataDir, "ro", () => expect(start("")).toBe("1 data_read_only"))
    expect(start("--data-dir /etc/passwd/x")).toMatch(/^1 /)
    await on(two.dataDir, "size=64k,nr_inodes=20", () => expect(start("")).toMatch(/^[16] (disk_full|store_full)/))
  })

  test("a noexec run directory is no problem; if the data directory is noexec too, the error says so", async () => {
    await on("/run/ovl", "noexec,mode=0700", async () => {
      await on(two.dataDir, "noexec", () => expect(start("")).toBe("1 tmp_noexec"))
      await two.serve()
      expect(two.try("status").status).toBe(0)
      two.ovl("down --all")
      await two.stop()
    })
  })

  test("a missing or noexec temporary directory is no problem", async () => {
    await on("/run/tmp", "noexec", async () => {
      for (const TMPDIR of ["/no/such/directory", "/run/tmp"]) {
        await two.serve({ env: { TMPDIR } })
        expect(two.try("status", { env: { TMPDIR } }).status).toBe(0)
        two.ovl("down --all", { env: { TMPDIR } })
        await two.stop()
      }
      expect(two.machine.run("ls -A /run/tmp")).toBe("")
    })
  })

  test("a disk that becomes full is reported, loses nothing, and works again when space is free", async () => {
    await on(two.dataDir, "size=24m", async () => {
      await two.serve()
      two.ovl("network create red --subnet 10.65.10.0/24")
      two.ovl("run -d --network red --name home")
      two.machine.sh(`cat /dev/zero > ${two.dataDir}/ballast 2>/dev/null || true`)
      const refused = fillStore()
      expect(JSON.parse(refused.stderr)).toMatchObject({
        error: { code: expect.stringMatching(/full/), hint: expect.stringMatching(/room|space/) },
      })
      expect(two.exec("home", "ping -c1 -W1 10.65.10.1")).toContain("1 received")
      expect(two.json<{ name: string }[]>("network ls").map((network) => network.name)).toEqual(["red"])
      two.machine.run(`rm ${two.dataDir}/ballast`)
      two.ovl("network create green")
      await two.stop("SIGKILL")
      await two.serve()
      expect(two.json<{ name: string }[]>("network ls").map((network) => network.name)).toEqual(["green", "red"])
      two.ovl("down --all")
      await two.stop()
      expect(existsSync(`${two.dataDir}/store`)).toBe(false)
    })
  })

  /**
   * Fills the store with large, then with small values, which still fit into free pages; then creates a network. A full
   * store cuts its log a moment later, which frees pages again, so the filling goes on until the network does not fit.
   */
  const fillStore = (): CommandResult => {
    let keys = 0
    const put = (bytes: number) => {
      if (++keys > 2_000) throw new Error("the disk did not fill up")
      const curl = ["curl", "-s", "-o", "/dev/null", "-w", "%{http_code}", "-X", "PUT", "--data-binary", "@-"]
      return two.machine.run([...curl, `http://127.0.0.1:8500/v1/kv/fill/${keys}`], { input: "x".repeat(bytes) })
    }
    for (;;) {
      for (const bytes of [300_000, 3_000]) while (put(bytes) === "200");
      const created = two.try("--json network create green")
      if (created.status !== 0) return created
      two.ovl("network rm green")
    }
  }

  /** Runs `work` while a file system is mounted on a directory of the second node. */
  const on = async (directory: string, options: string, body: () => void | Promise<void>): Promise<void> => {
    two.machine.run(["mkdir", "-p", directory])
    two.machine.run(["mount", "-t", "tmpfs", "-o", options, "small", directory])
    try {
      await body()
    } finally {
      await two.stop("SIGKILL")
      two.machine.run(["umount", directory])
      two.machine.sh(`rmdir ${directory} 2>/dev/null || true`)
    }
  }
})
