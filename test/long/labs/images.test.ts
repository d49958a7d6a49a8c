/** A lab's workloads with an `image`, on a real dockerd and on Podman. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { writeFileSync } from "node:fs"
import { done, LabCommands } from "../../netns/lab-commands.ts"
import type { TestNode } from "../../support/cluster.ts"
import { DockerHost, whyNoDocker } from "../../support/docker-host.ts"
import { TestHost } from "../../support/host.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../../support/needs.ts"
import { preparePodman } from "../../support/podman-host.ts"
import { eventually } from "../../support/wait.ts"

const DIR = "/var/lib/work"

const labWith = (image: string) => `name: images
nodes: { n1: , n2: }
networks: { lan: { subnet: 10.9.0.0/24 } }
workloads:
  pc: { node: n1, network: lan }
  web:
    node: n2
    network: lan
    image: ${image}
    env: { GREETING: hello }
    files: [site:/www]
    exec: ip addr add 10.255.0.1/32 dev lo
    command: trap 'exit 0' TERM; echo "$GREETING from $(busybox hostname)"; httpd -f -h /www & wait $!
    restart: on-failure
expect: [pc reaches web tcp 80, web reaches pc]
`

const ENGINES = [
  { engine: "docker", image: "busybox", obstacle: whyNoDocker() },
  { engine: "podman", image: "box", obstacle: NOT_ROOT ?? notInstalled("podman", "crun", "busybox") },
]

for (const { engine, image, obstacle } of ENGINES)
  describeUnless(obstacle)(`an image on ${engine}`, () => {
    let machine: LabCommands
    let docker: DockerHost | undefined
    const up = (text = labWith(image)) => {
      writeFileSync(machine.host.file(`${DIR}/lab.yaml`), text)
      return machine.ovl("lab", "up", "-q", `${DIR}/lab.yaml`)
    }
    const page = async () => (await machine.on("pc", "curl -s -m 2 http://web/")).stdout
    const served = (text: string) => eventually(`web serves ${text}`, async () => (await page()) === text, 60_000)
    const containers = () => machine.host.run(`${engine} ps -aq`)

    beforeAll(async () => {
      const host = await TestHost.start("machine")
      if (engine === "podman") preparePodman(host, "cni")
      // A second /var/lib would cover Podman's storage.
      if (engine === "podman") host.sh("mkdir /run/storage && mount --bind /var/lib/containers /run/storage")
      machine = new LabCommands(host)
      if (engine === "podman") host.sh("mkdir /var/lib/containers && mount --rbind /run/storage /var/lib/containers")
      host.sh(`mkdir -p ${DIR}/site; echo first >${DIR}/site/index.html`)
      if (engine !== "docker") return
      docker = new DockerHost({ machine: host, name: "machine" } as TestNode)
      await docker.start()
      docker.importImage()
    })
    afterAll(async () => {
      await docker?.close()
      await machine.host.close()
    })

    test("the container runs in the workload's network, with its files, variables and log", async () => {
      expect(done(await up())).toBe("done")
      await served("first\n")
      expect(await machine.failures()).toEqual([])
      expect((await machine.on("n2", "ovl logs web")).stdout).toEndWith("hello from web\n")
    })

    test("lab exec runs in the container, which resolves the names of the network", async () => {
      const inside = await machine.on(
        "web",
        "test ! -e /etc/debian_version; ping -c1 pc >/dev/null; ip -o addr; exit 4",
      )
      expect([inside.status, inside.stdout]).toEqual([4, expect.stringMatching(/10\.255\.0\.1.*10\.9\.0\.3/s)])
    })

    if (engine === "docker")
      test("the container that enters the network has nothing of the image, and keeps no capability", () => {
        const pid = machine.host.run("docker inspect -f {{.State.Pid}} ovl-lab.images.web_network").trim()
        expect(machine.host.sh(`ls /proc/${pid}/root`)).not.toContain("index.html")
        expect(machine.host.sh(`cat /proc/${pid}/status`)).toMatch(/^CapPrm:\s0+$/m)
      })

    test("a partition and a pause stop its answers", async () => {
      expect(done(await machine.ovl("lab", "partition", "pc", "web"))).toBe("done")
      expect(await page()).toBe("")
      expect(done(await machine.ovl("lab", "heal"))).toBe("done")
      await served("first\n")
      expect(done(await machine.on("n2", "ovl pause web"))).toBe("done")
      expect(await page()).toBe("")
      expect(done(await machine.on("n2", "ovl unpause web"))).toBe("done")
      await served("first\n")
    })

    test("it comes back by its restart policy, and after kill and start", async () => {
      const runs = async () => (await machine.on("n2", "ovl logs web")).stdout.match(/hello from/g)?.length
      await machine.on("web", "busybox killall httpd")
      await eventually("the second run", async () => (await runs()) === 2, 60_000)
      await served("first\n")
      expect(done(await machine.on("n2", "ovl kill web"))).toBe("done")
      await eventually("the containers are removed", async () => containers() === "", 60_000)
      expect(done(await machine.on("n2", "ovl start web"))).toBe("done")
      await served("first\n")
    })

    test("an image that cannot be pulled is refused, and the container keeps running", async () => {
      const running = containers()
      const { stderr } = await up(labWith("localhost:1/none"))
      expect(stderr).toContain("cannot pull the image localhost:1/none")
      expect(containers()).toBe(running)
    })

    test("a changed file replaces the container", async () => {
      machine.host.sh(`echo second >${DIR}/site/index.html`)
      expect(done(await up())).toBe("done")
      await served("second\n")
    })

    test("a container that fails at once fails up", async () => {
      const { status, stderr } = await up(labWith(image).replace(/command: .*\n.*/, "command: [no-such-program]"))
      expect([status, stderr]).toEqual([1, expect.stringMatching(/image \w+ exited with status 127.*no-such-program/s)])
    })

    test("down removes the containers", async () => {
      expect(done(await up())).toBe("done")
      expect(done(await machine.ovl("lab", "down"))).toBe("done")
      expect(machine.host.run(`${engine} images -aq`).trim().split("\n")).toHaveLength(1)
      expect(containers()).toBe("")
    })

    test("in a run, the container is ready after its start and after a power cut, and is removed", async () => {
      const ready = "after: pc\n    ready: test -d /www && busybox wget -qO- 127.0.0.1\n    $&"
      writeFileSync(machine.host.file(`${DIR}/run.yaml`), labWith(image).replace("restart:", ready))
      const script = "curl -fsS web; ovl lab power off n2; ovl lab power on n2; curl -fsS web"
      expect(done(await machine.ovl("lab", "run", `${DIR}/run.yaml`, "--in", "pc", "sh", "-ec", script))).toBe("done")
      expect(containers()).toBe("")
    })

    test("without an engine the file is refused", async () => {
      const { status, stderr } = await machine.run(["sh", "-c", `PATH=/var/lib/bin ovl lab up ${DIR}/lab.yaml`])
      expect([status, stderr]).toEqual([
        2,
        expect.stringContaining("an image needs Docker or Podman (docker: not installed"),
      ])
    })
  })
