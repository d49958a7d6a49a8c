/** `ovl doctor` on a host before the first start of a daemon, with a running one, and after one was killed. */
import { afterAll, afterEach, beforeAll, expect, test } from "bun:test"
import type { DoctorCheck, DoctorView } from "../../src/model/diagnostics/doctor.ts"
import { ovlCommand, TestCluster, type TestNode } from "../support/cluster.ts"
import { inventory } from "../support/inventory.ts"
import { becomesTrue, until, WAIT_TIMEOUT_MS } from "../support/wait.ts"
import { describeAsRoot, notInstalled, testUnless } from "../support/needs.ts"

const LISTENER = 'import socket,time;s=socket.create_server(("",80));time.sleep(600)'

function examine(node: TestNode, more = ""): { status: number; view: DoctorView } {
  const done = node.try(`doctor --json ${more}`, { timeoutMs: 30_000 })
  if (done.stdout === "") throw new Error(`doctor: status ${done.status}: ${done.stderr}`)
  return { status: done.status, view: JSON.parse(done.stdout) as DoctorView }
}

const named = ({ checks }: DoctorView, name: string): DoctorCheck => {
  const found = checks.find((check) => check.name === name)
  if (!found) throw new Error(`no check ${name}, but ${checks.map((check) => check.name).join(", ")}`)
  return found
}

const failures = ({ checks }: DoctorView) => checks.filter(({ ok }) => !ok).map(({ name }) => name)

describeAsRoot("doctor on a host without a daemon", () => {
  let cluster: TestCluster
  let node: TestNode
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1"], start: false })
    node = cluster.node("n1")
  })
  afterAll(() => cluster.close())

  /** Waits until the inventory of a new machine no longer changes by itself. */
  const settled = async (): Promise<string> => {
    let last = ""
    const isUnchanged = () => {
      const before = last
      last = inventory(node.machine, [node.dataDir])
      return last === before
    }
    expect(await becomesTrue(isUnchanged, WAIT_TIMEOUT_MS, 200), "the inventory has settled").toBe(true)
    return last
  }

  test("finds no fault, reports skipped checks, and changes nothing", async () => {
    const before = await settled()
    const { status, view } = examine(node)
    expect(failures(view)).toEqual([])
    expect(status).toBe(0)
    expect(view).toMatchObject({ warnings: 0, failed: 0, removed: [] })
    expect(view.passed + view.skipped).toBe(view.checks.length)
    expect(named(view, "kernel: vxlan").level).toBe("ok")
    expect(named(view, "address").detail).toBe("192.168.1.51 on eth0, MTU 1500")
    expect(named(view, "daemon")).toMatchObject({ level: "skipped", hint: "" })
    // As lines, for a readable difference.
    expect(inventory(node.machine, [node.dataDir]).split("\n")).toEqual(before.split("\n"))
  })

  test("names the program that uses a port, the rule that drops VXLAN, and an unusable directory", async () => {
    const holder = node.machine.start([
      "sh",
      "-c",
      'exec python3 -c \'import socket,time;s=socket.create_server(("",8300));u=socket.socket(type=socket.SOCK_DGRAM);u.bind(("",4789));print(1,flush=True);time.sleep(60)\'',
    ])
    await holder.waitForOutput("1")
    node.machine.run("iptables -A INPUT -p udp --dport 4000:5000 -j DROP")
    node.machine.run("iptables -P FORWARD DROP")
    node.machine.run("mount -t tmpfs -o noexec none /mnt")
    const { status, view } = examine(node, "--advertise 192.168.9.9 --run-dir /mnt/run --data-dir /mnt/data")
    node.machine.run("umount /mnt")
    holder.signal("SIGKILL")
    await holder.ended
    expect(status).toBe(7)
    expect(failures(view)).toEqual(["address", "port 8300/tcp", "port 4789/udp", "temporary directory"])
    expect(named(view, "port 8300/tcp").detail).toMatch(
      /^in use by python3\S* \(pid \d+\): not available for other nodes$/,
    )
    expect(named(view, "temporary directory").detail).toEndWith(
      "/mnt/run/tmp is mounted noexec, /mnt/data/tmp is mounted noexec",
    )
    expect(named(view, "firewall: VXLAN").detail).toContain("-A INPUT -p udp -m udp --dport 4000:5000 -j DROP")
    expect(named(view, "firewall: FORWARD").level).toBe("ok")
    for (const check of view.checks) if (check.level === "failed") expect(check.hint).not.toBe("")
    node.machine.run("iptables -D INPUT -p udp --dport 4000:5000 -j DROP")
    node.machine.run("iptables -P INPUT DROP")
    const shut = examine(node)
    node.machine.run("iptables -P INPUT ACCEPT")
    expect(shut.status).toBe(0)
    expect(named(shut.view, "firewall: VXLAN")).toMatchObject({
      level: "warning",
      detail: "the policy of chain INPUT in table filter of iptables drops VXLAN from a new node such as 192.168.1.50",
    })
  })

  test("says that the native tables were not read if nft cannot list them", () => {
    node.machine.run("iptables -P FORWARD ACCEPT")
    expect(named(examine(node).view, "firewall").detail).toBe("no rule against VXLAN or forwarding found")
    node.machine.run("mount --bind /bin/false /usr/sbin/nft")
    const { view } = examine(node)
    node.machine.run("umount /usr/sbin/nft")
    expect(named(view, "firewall").detail).toBe("no rule against VXLAN or forwarding found in iptables")
    expect(named(view, "firewall: nftables").level).toBe("skipped")
  })

  test("warns of a device that has a port of the tunnel", () => {
    node.machine.run("ip link add other up type vxlan id 1 dstport 4795")
    const { view } = examine(node)
    node.machine.run("ip link del other")
    expect(named(view, "port 4795/udp")).toMatchObject({
      level: "warning",
      detail: expect.stringContaining("in use by a device of the kernel"),
    })
  })

  test("the text output has a line for each check, hints, and totals", () => {
    const done = node.try("doctor -v --advertise 192.168.9.9")
    expect(done.status).toBe(7)
    expect(done.stdout).toMatch(/^ok {7}rights {2,}root with the required capabilities/m)
    expect(done.stdout).toMatch(
      /^FAILED {3}address {2,}cannot advertise 192.168.9.9: .*\n {9}hint: addresses of this host: .*192.168.1.51/m,
    )
    expect(done.stdout).toMatch(/\n\n\d+ passed, 0 warnings, 1 failed, 16 skipped\n$/)
    expect(done.stdout.match(/(?<=^skipped +)\S.*?(?= {2})/gm)).toEqual([
      "firewalld",
      "routes: networks",
      "neighbour table",
      "daemon",
      "functions",
      "clock",
      "egress",
      "published ports",
      "forwarding",
      "ways",
      "jumbo frames",
      "tunnel",
      "docker",
      "container runtimes",
      "CNI runtimes",
      "boot order",
    ])
    expect(done.stderr).toBe("")
  })
})

describeAsRoot("doctor on two hosts with daemons", () => {
  let cluster: TestCluster
  let one: TestNode
  let two: TestNode
  const undo: (() => void)[] = []
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"] })
    ;[one, two] = [cluster.node("n1"), cluster.node("n2")]
  })
  afterAll(() => cluster.close())
  afterEach(() => {
    for (const back of undo.splice(0)) back()
  })
  const drop = (node: TestNode, text: string) => {
    node.machine.run(`iptables -A INPUT ${text} -j DROP`)
    undo.push(() => node.machine.run(`iptables -D INPUT ${text} -j DROP`))
  }

  test("the text has only the daemon, its warning and the advice on jumbo frames, and with -v a line for every check", () => {
    const marks = (line: string) => one.ovl(line).match(/^(ok|warning|FAILED|skipped) +\S+/gm)!
    expect(marks("doctor").map((each) => each.split(/ +/))).toEqual([
      ["ok", "daemon"],
      ["warning", "daemon"],
      ["ok", "jumbo"],
    ])
    expect(marks("doctor -v")).toHaveLength(examine(one).view.checks.length)
  })

  test("no faults, and the daemons' own ports are recognised", () => {
    for (const node of cluster.nodes) {
      const { status, view } = examine(node)
      expect(failures(view)).toEqual([])
      expect(status).toBe(0)
      const warnings = view.checks.filter(({ level }) => level === "warning")
      expect(warnings.map(({ detail }) => detail.split(":")[0])).toEqual(["single_server"])
      expect(named(view, "clock").level).toBe("ok")
    }
    const { view } = examine(one)
    expect(named(view, "way n1 -> n2").detail).toMatch(
      /^VXLAN passes, including full-size frames \(MTU 1450\), round trip [\d.]+ ms/,
    )
    expect(named(view, "way n2 -> n1").level).toBe("ok")
    expect(named(view, "port 8300/tcp").detail).toMatch(/^in use by the daemon \(pid \d+\) for other nodes$/)
  })

  test("a direction in which VXLAN is dropped is named on both hosts (pain 15)", () => {
    drop(two, "-p udp --dport 4789")
    for (const node of cluster.nodes) {
      const { status, view } = examine(node)
      expect(status).toBe(7)
      expect(failures(view).filter((name) => name.startsWith("way"))).toEqual(["way n1 -> n2"])
      expect(named(view, "way n1 -> n2").detail).toBe("VXLAN from n1 to n2 (UDP port 4789) is blocked")
      expect(named(view, "way n2 -> n1").level).toBe("ok")
    }
  })

  test("a path that loses only large frames is reported with the largest MTU that passes (pain 20)", () => {
    drop(one, "-p udp --dport 4789 -m length --length 1400:65535")
    const { status, view } = examine(one)
    expect(status).toBe(7)
    expect(named(view, "way n2 -> n1")).toMatchObject({
      level: "failed",
      detail: "full-size frames (MTU 1450) from n2 to n1 are lost, small ones pass; the largest that passes is 1349",
    })
    expect(named(view, "way n1 -> n2").level).toBe("ok")
  })

  test("a rule in the mangle table that drops packets of workloads is detected (pain 39)", async () => {
    const egress = () => examine(one).view.checks.find(({ name }) => name === "egress")
    expect(egress()).toMatchObject({ level: "skipped", detail: "not checked: no workload of this node has egress" })
    one.ovl("network create out --subnet 10.65.20.0/24")
    one.ovl("run -d --network out --name w")
    expect(egress()).toMatchObject({
      level: "ok",
      detail: "a packet from w to 192.168.1.52 is answered",
    })
    one.machine.run("iptables -t mangle -A FORWARD -s 172.18.0.0/16 -j DROP")
    undo.push(() => one.machine.run("iptables -t mangle -F FORWARD"))
    expect(egress()).toMatchObject({
      level: "failed",
      detail: expect.stringMatching(/does not forward packets of workloads: .*FORWARD.* mangle/),
    })
  })

  testUnless(notInstalled("nft"))(
    "a published port is reported as closed exactly when a connection fails",
    async () => {
      one.ovl("network create front")
      one.ovl(["run", "-d", "--network", "front", "--name", "web", "-p", "8080:80", "--", "python3", "-c", LISTENER])
      const connects = () =>
        two.machine.sh(`timeout 1 bash -c 'echo >/dev/tcp/${one.address}/8080'; echo $?`).trim() === "0"
      const level = () => named(examine(one).view, "published ports").level
      await until(connects, "the port answers")
      const closed = "policy drop; ct state vmap { established : accept, invalid : drop }; iifname ovl_gwbridge accept"
      for (const [hook, rules, expected] of [
        ["forward priority 0", `${closed}; tcp dport 8080 accept`, "failed"],
        ["forward priority 0", `${closed}; ct status dnat accept`, "ok"],
        ["forward priority 0", `${closed}; ip saddr ${two.address} tcp dport { 80, 443 } accept`, "ok"],
        ["forward priority 0", "meta l4proto tcp ct direction original ct original proto-dst 8080 drop", "failed"],
        ["forward priority 0", "meta l4proto tcp ct original proto-dst 80 drop", "ok"],
        ["forward priority 0", "tcp dport 80 ct count over 500 reject", "ok"],
        ["prerouting priority -300", "iifname eth0 tcp dport 8000-8100 counter jump refuse", "failed"],
      ]) {
        one.machine.run([
          "nft",
          `table inet theirs { chain refuse { drop; }; chain c { type filter hook ${hook}; ${rules}; }; }`,
        ])
        if (expected === "ok") await until(connects, rules!)
        else expect(connects()).toBe(false)
        expect([rules, level()]).toEqual([rules!, expected!])
        one.machine.run("nft delete table inet theirs")
      }
      const mangle = "-t mangle -A FORWARD -i eth0"
      for (const rules of [
        `iptables ${mangle} -m conntrack --ctstate ESTABLISHED -j ACCEPT; iptables ${mangle} -j DROP`,
        `iptables -t mangle -N B; iptables -t mangle -A B -j DROP; iptables ${mangle} -p tcp -m multiport --dports 80,443 -j B`,
        `iptables ${mangle} -p tcp -m conntrack --ctorigdstport 8080 --ctdir ORIGINAL -j DROP`,
        `iptables-legacy ${mangle} -j DROP`,
      ]) {
        one.machine.sh(rules)
        expect([rules, connects(), level()]).toEqual([rules, false, "failed"])
        one.machine.run(`${rules.split(" ")[0]} -t mangle -F FORWARD`)
      }
      one.machine.run("iptables -A OVL-USER -p tcp --dport 80 -j REJECT")
      undo.push(() => one.machine.run("iptables -F OVL-USER"))
      expect([connects(), level()]).toEqual([false, "warning"])
    },
  )

  test("a daemon that hangs is reported, the other checks still run, and other commands end", async () => {
    two.daemon!.signal("SIGSTOP")
    const commands = ["status", "kv put late value", "wait --for healthy --timeout 1s", "capture out --for 1s"].map(
      (words) => two.machine.start([...ovlCommand(), "--json", ...words.split(" ")]).ended,
    )
    const { status, view } = examine(two)
    const ends = await Promise.all(commands)
    two.daemon!.signal("SIGCONT")
    expect(ends.map(({ status, stderr }) => `${status} ${JSON.parse(stderr).error.code}`)).toEqual([
      "6 daemon_silent",
      "6 outcome_unknown",
      "6 wait_timeout",
      "6 daemon_silent",
    ])
    expect(JSON.parse(ends[0]!.stderr).error.message).toEndWith("is stopped by a signal")
    expect(status).toBe(7)
    expect(failures(view)).toEqual(["daemon"])
    expect(named(view, "daemon").detail).toMatch(/^runs \(pid \d+\) but does not answer: it is stopped by a signal$/)
    expect(named(view, "left-overs").level).toBe("ok")
  })

  test("left-overs of a killed daemon are found, and --fix removes only those", async () => {
    two.machine.run("ip netns add foreign")
    two.machine.run("ip link add foreign0 type bridge")
    two.machine.run("iptables -A INPUT -s 198.51.100.1 -j DROP")
    one.ovl("network create red --subnet 10.65.10.0/24")
    two.ovl("run -d --network red --name quiet")
    two.ovl("run -d --network red --name busy -- sleep 1000")
    await two.stop("SIGKILL")
    const busy = examine(two)
    expect(named(busy.view, "port 4789/udp").detail).toBe("in use by the kernel for VXLAN devices")
    expect(named(busy.view, "left-overs").detail).toMatch(
      /^no daemon runs, but it left 2 workloads, 1 namespace, .*; still running: busy$/,
    )
    const refused = two.try("doctor --fix")
    expect(refused).toMatchObject({ status: 4, stdout: "" })
    expect(refused.stderr).toContain("cannot remove the left-overs: workloads still run: busy")

    await two.resume()
    two.ovl("rm --force busy")
    await two.stop("SIGKILL")
    expect(named(examine(two).view, "left-overs").level).toBe("warning")
    const { status, view } = examine(two, "--fix")
    expect(status).toBe(0)
    expect(view.removed.join("\n")).toMatch(
      /workload quiet\n[\s\S]*namespace \/run\/netns\/1-[\s\S]*iptables chains OVL-\*/,
    )
    expect(named(view, "left-overs").detail).toBe("none")
    expect(two.machine.run("ip netns ls").trim()).toBe("foreign")
    expect(two.machine.run("iptables-save")).not.toContain("OVL-")
    expect(two.machine.run("iptables -S INPUT")).toContain("198.51.100.1")
    two.machine.run("ip link show foreign0")
    expect(examine(two, "--fix").view.removed).toEqual([])
  })
})
