/** `ovl capture` of several hosts, read by tshark; and the metrics of the same traffic. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { readFileSync } from "node:fs"
import { generateIdentity, identityToRecipient } from "age-encryption"
import type { FrameView } from "../../src/cli/capture/frame-lines.ts"
import { OUTSIDE, ovlCommand, TestCluster, type TestNode } from "../support/cluster.ts"
import { ipv4, tagged, udp } from "../support/frames.ts"
import type { Background } from "../support/host.ts"
import { until } from "../support/wait.ts"
import { describeAsRoot, notInstalled, testUnless } from "../support/needs.ts"

describeAsRoot("frames of two hosts", () => {
  let cluster: TestCluster
  let one: TestNode
  let two: TestNode
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"], fallback: false })
    ;[one, two] = [cluster.node("n1"), cluster.node("n2")]
    one.ovl("network create red --subnet 10.65.10.0/24")
    one.ovl("run -d --network red --name web")
    two.ovl("run -d --network red --name db")
  })
  afterAll(() => cluster.close())

  const start = (node: TestNode, words: string): Background =>
    node.machine.start([...ovlCommand(), "capture", ...words.split(" ")])

  /** An option with which the capture program does not find its caller, as for a user who is not root. */
  const throughDaemon = () => {
    one.machine.run("ln -sf /run/ovl/ovl.sock /run/elsewhere.sock")
    return "--socket /run/elsewhere.sock"
  }

  const started = (captures: readonly Background[]): Promise<void> =>
    until(
      () => captures.every(({ stderr }) => ["n1", "n2"].every((name) => stderr.includes(`capturing on ${name}`))),
      "both nodes capture",
    )

  /** Fields of the packets in a file, as tshark reads them. */
  const tshark = (node: TestNode, file: string, fields: string) =>
    node.machine
      .run(["tshark", "-r", file, "-T", "fields", ...fields.split(" ").flatMap((field) => ["-e", field])])
      .split("\n")
      .filter((line) => line !== "")
      .map((line) => line.split("\t"))

  testUnless(notInstalled("tshark"))("files that tshark reads, lines and JSON documents, from any node", async () => {
    const captures = [
      start(one, "red icmp -c 16 -w /run/red.pcapng"),
      start(two, "red --outer icmp -c 8 -w /run/outer.pcapng"),
      start(one, "red -c 8 src web and icmp"),
      start(two, "red icmp -c 16 --json"),
    ]
    await started(captures)
    one.ovl("ping web db -c 2")
    const [file, outer, lines, documents] = await Promise.all(captures.map(({ ended }) => ended))
    expect([file!.status, file!.stderr]).toEqual([0, expect.stringContaining("16 frames captured, 0 dropped")])
    expect([outer!.status, outer!.stderr]).toEqual([0, expect.stringContaining("8 frames captured, 0 dropped")])

    const rows = tshark(one, "/run/red.pcapng", "frame.time_epoch icmp.seq icmp.type frame.interface_name ip.src")
    const times = rows.map(([time]) => time!)
    expect(times).toEqual(times.toSorted())
    const path = ["web@n1", "vxlan@n1", "vxlan@n2", "db@n2"]
    const pass = (sequence: string) => [
      ...path.map((point) => [sequence, "8", point, "10.65.10.2"]),
      ...path.toReversed().map((point) => [sequence, "0", point, "10.65.10.3"]),
    ]
    expect(rows.map(([, ...rest]) => rest)).toEqual([...pass("1"), ...pass("2")])

    const there = [`${one.address},10.65.10.2`, `${two.address},10.65.10.3`]
    const points = ["vxlan@n1", "vxlan@n2"]
    const around = [
      ...points.map((point) => ["256", point, ...there]),
      ...points.toReversed().map((point) => ["256", point, ...there.toReversed()]),
    ]
    const packets = tshark(two, "/run/outer.pcapng", "vxlan.vni frame.interface_name ip.src ip.dst")
    expect(packets).toEqual([...around, ...around])

    const addresses = `10.65.10.2 > 10.65.10.3  (${one.address} > ${two.address})`
    const text = `  vxlan@n1  web > db  red VNI 256  ${addresses}  ICMP echo request id `
    expect(lines!.stdout.split("\n")[1]).toContain(text)
    const views = documents!.stdout
      .trim()
      .split("\n")
      .map((line) => JSON.parse(line) as FrameView)
    expect(views).toHaveLength(16)
    expect(views[4]).toMatchObject({ point: "db@n2", network: "red", from: "db", to: "web", outer: null, length: 98 })
  })

  test("a caller who goes away ends the capture on every node", async () => {
    const running = start(one, "red")
    await started([running])
    const programs = () => cluster.nodes.map(({ machine }) => machine.try("pgrep -cf __capture$").stdout.trim()).join()
    await until(() => programs() === "1,1", "a capture program on each node")
    running.signal("SIGKILL")
    await until(() => programs() === "0,0", "the capture programs end")
    expect(two.daemon!.stderr).not.toContain("capture failed")
  })

  test("an interrupt loses no frame from before it, and a workload that starts meanwhile has its name", async () => {
    const all = start(one, "red icmp --json")
    const outer = start(one, "web db --outer icmp --json")
    await started([all, outer])
    two.ovl("run -d --network red --name late")
    one.exec("web", "ping -c1 late")
    for (const each of [all, outer]) each.signal("SIGINT")
    const requests = async ({ ended }: Background) =>
      (await ended).stdout
        .trim()
        .split("\n")
        .map((line) => JSON.parse(line) as FrameView)
        .filter(({ from }) => from === "web")
    const frames = await requests(all)
    expect(frames.map(({ point }) => point)).toEqual(["web@n1", "vxlan@n1", "vxlan@n2", "late@n2"])
    expect(frames.at(-1)!.to).toBe("late")
    // On n2 only the packets of db are wanted.
    expect((await requests(outer)).map(({ point }) => point)).toEqual(["vxlan@n1"])
  })

  test("a file is written by the capture program itself, and is the same as one that comes through the daemon", async () => {
    const captures = [start(one, "red icmp -w /run/direct"), start(one, `red icmp -w /run/proxied ${throughDaemon()}`)]
    await started(captures)
    const open = one.machine.sh("for pid in $(pgrep -f __capture$); do ls -l /proc/$pid/fd; done")
    expect(open.match(/direct|proxied/g)).toEqual(["direct"])
    one.exec("web", "ping -c1 10.65.10.3")
    for (const each of captures) each.signal("SIGINT")
    for (const { ended } of captures) expect((await ended).stderr).toEndWith("\n8 frames captured, 0 dropped\n")
    const read = (file: string) => one.machine.run(`tcpdump -ntx -r /run/${file}`)
    expect(read("direct").match(/ICMP echo/g)).toHaveLength(8)
    expect(read("proxied")).toBe(read("direct"))
    for (const [path, code] of [
      ["/dev/full", "ENOSPC"],
      ["/run/no/file", "ENOENT"],
    ])
      expect(one.try(`capture web -w ${path}`)).toMatchObject({
        status: 1,
        stderr: expect.stringContaining(`${path}: ${code}`),
      })
    expect(one.machine.sh(`set -o pipefail; ${ovlCommand().join(" ")} capture web -w - | head -c 4`)).toBe("\n\r\r\n")
    expect(one.machine.run("ls /run/ovl")).not.toContain("capture")
  })

  test("--for ends by itself; a reader that stalls costs frames, which are counted, and not the daemon's memory", async () => {
    expect(one.try("capture red --for 100ms udp port 9").stderr).toEndWith("0 frames captured, 0 dropped\n")
    const residentMib = () =>
      Number(/VmRSS:\s+(\d+)/.exec(readFileSync(`/proc/${one.daemon!.pid}/status`, "utf8"))![1]) / 1_024
    const stalled = start(one, `web -w /dev/null ${throughDaemon()}`)
    await until(() => stalled.stderr.includes("capturing on n1"), "it captures")
    const before = residentMib()
    stalled.signal("SIGSTOP")
    // 360 MB in 258,000 fragments.
    one.ovl("exec web ping -q -f -c 3000 -s 60000 10.65.10.3", { timeoutMs: 100_000 })
    expect(residentMib() - before).toBeLessThan(100)
    stalled.signal("SIGCONT")
    stalled.signal("SIGINT")
    expect((await stalled.ended).stderr).toMatch(/, [1-9]\d+ dropped/)
  })

  test("metrics count as `ip -s link` does in the workload, and include all that dashboard and alerts use", async () => {
    one.ovl([
      "backup",
      "save",
      `${cluster.scratch}/backup`,
      "--recipient",
      await identityToRecipient(await generateIdentity()),
    ])
    one.ovl("network create idle")
    one.ovl("service create unused --network idle --port 80")
    // Broadcasts go in one direction only, and the VXLAN device drops them.
    one.try("exec web ping -b -c 7 -i 0.01 -W 0.01 10.65.10.255")
    one.exec("web", `ping -c 1 ${OUTSIDE}`)
    type Stats = Record<"rx" | "tx", Record<string, number>>
    const counted = () => {
      const stats = (device: string) =>
        one.machine.json<{ stats64: Stats }[]>(`ip -n ovl-web -j -s link show ${device}`)[0]!.stats64
      const overlay = stats("eth0")
      const egress = stats("eth1")
      return [overlay.tx.bytes!, overlay.rx.packets!, egress.tx.packets!]
    }
    const before = counted()
    const text = one.ovl("metrics")
    const after = counted()
    const value = (series: string) => Number(text.split(`\n${series} `)[1]?.split("\n")[0])
    const ofWeb = (name: string, way: string) =>
      value(`ovl_endpoint_${name}_total{network="red",endpoint="web",way="${way}"}`)
    const reported = [
      ofWeb("transmit_bytes", "overlay"),
      ofWeb("receive_packets", "overlay"),
      ofWeb("transmit_packets", "egress"),
    ]
    for (const [at, each] of reported.entries()) expect(each).toBeWithin(before[at]!, after[at]! + 1)
    expect(value('ovl_network_transmit_drops_total{network="red"}')).toBeGreaterThanOrEqual(7)
    for (const file of ["alerts.yaml", "dashboard.json"]) {
      const used = readFileSync(`${import.meta.dir}/../../docs/operate/monitoring/${file}`, "utf8").match(/ovl_\w+/g)!
      expect(used.filter((name) => !text.includes(`# TYPE ${name} `))).toEqual([])
    }
  })

  testUnless(notInstalled("wireguard-go"))(
    "a secure network: its frames, its encrypted packets, and its trace",
    async () => {
      one.ovl("network create vault --secure --subnet 10.65.20.0/24")
      for (const node of cluster.nodes) node.ovl(`run -d --network vault --name safe-${node.name}`)
      const traced = () => one.try("trace safe-n1 safe-n2")
      await until(
        () => traced().status === 0,
        () => traced().stdout,
        60_000,
      )
      const inner = start(one, "vault icmp -c 8")
      const outer = start(one, "vault --outer")
      await started([inner, outer])
      expect(traced().stdout).toMatch(/ok +there +n1 +ovl-wg +WireGuard peer [\d.]+, direct to 192.168.1.52:4794/)
      expect((await inner.ended).stdout).toContain("safe-n1 > safe-n2  vault")
      await outer.waitForOutput(/wireguard@n2 .*192.168.1.51 > 192.168.1.52 +UDP 4794 > 4794, WireGuard/)
      outer.signal("SIGINT")
      expect((await outer.ended).stdout).not.toContain("ICMP")
      two.machine.run("iptables -I INPUT -p udp --dport 4794 -j DROP")
      const hint = "on n2: iptables -I INPUT -s 192.168.1.51 -d 192.168.1.52 -p udp --dport 4794 -j ACCEPT"
      await until(
        () => traced().stderr.includes(hint),
        () => traced().stderr,
        60_000,
      )
    },
    180_000,
  )

  test("a frame has its VLAN tag at every point, also where it is cut", async () => {
    one.ovl("network create trunk --subnet 10.65.70.0/24 --allow-spoof")
    for (const [node, name] of [
      [one, "left"],
      [two, "right"],
    ] as const)
      node.ovl(`run -d --network trunk --name ${name}`)
    const captures = [start(one, "trunk -c 4 --json"), start(one, "trunk -c 4 --snaplen 64 -w /run/tagged.pcapng")]
    await started(captures)
    const macs = { from: one.endpoint("left").mac, to: one.endpoint("right").mac }
    const frame = tagged(macs, 0x0800, ipv4("10.9.0.1", "10.9.0.2", 17, udp(9, "x".repeat(50))))
    const send = `import socket; s = socket.socket(17, 3); s.bind(("eth0", 0)); s.send(bytes.fromhex("${frame.toString("hex")}"))`
    one.machine.run(["ip", "netns", "exec", "ovl-left", "python3", "-Sc", send])
    const [documents] = await Promise.all(captures.map(({ ended }) => ended))
    const views = documents!.stdout
      .trim()
      .split("\n")
      .map((line) => JSON.parse(line) as FrameView)
    const seen = [frame.length, expect.stringMatching(/^VLAN 1, UDP 40000 > 9/)]
    expect(views.map(({ length, summary }) => [length, summary])).toEqual([seen, seen, seen, seen])
    const file = Buffer.from(one.machine.run("base64 /run/tagged.pcapng"), "base64").toString("hex")
    const count = (bytes: number) => file.split(frame.subarray(0, bytes).toString("hex")).length - 1
    expect([count(64), count(68)]).toEqual([4, 0])
  })

  test("a name may be a word of filters, and a filter needs no spaces", () => {
    one.ovl("run -d --network red --name src")
    expect(one.try("capture --for 1ms src icmp||arp")).toMatchObject({ status: 0 })
  })

  test("a point that is removed is named, and a capture whose program dies fails", async () => {
    one.ovl("run -d --network red --name brief")
    const capture = start(one, "brief")
    await until(() => capture.stderr.includes("capturing on n1"), "it captures")
    one.ovl("rm --force brief")
    await until(() => capture.stderr.includes("brief@n1 was removed"), "the point is named")
    one.machine.sh("kill -9 $(pgrep -P $(cat /run/ovl/ovl.pid) -f __capture)")
    const { status, stderr } = await capture.ended
    expect([status, stderr]).toEqual([1, expect.stringContaining("could not finish it")])
  })

  test("unknown names and wrong filters", () => {
    const answers = ["capture nobody", "capture red port http", "capture tcp"].map((line) => {
      const { status, stderr } = one.try(line)
      return `${status} ${stderr.split("\n")[0]}`
    })
    expect(answers).toEqual([
      "3 ovl: capture: no network, workload or node is called nobody",
      '2 ovl: filter: port "http" is not a number from 1 to 65535',
      "2 ovl: capture: NETWORK, WORKLOAD or NODE is missing",
    ])
  })

  test("a node that fails before or during a capture is named", async () => {
    const running = start(one, "red -w /run/lost.pcapng")
    await started([running])
    await two.stop("SIGKILL")
    const late = await start(one, "red --for 1ms").ended
    // The second text applies once the cluster has noticed the failure.
    expect(late.stderr).toMatch(/node n2 (did not start to capture|is not captured)/)
    await until(() => running.stderr.includes("node n2 stopped sending"), "the running capture says so")
  })
})
