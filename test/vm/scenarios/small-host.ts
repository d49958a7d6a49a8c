/** A web application on one host with 512 MB, Docker and no swap. `--minutes` says for how long. */
import { strict as assert } from "node:assert"
import type { Guest } from "../guest.ts"
import { NGINX_DEB, UBUNTU_DEBS } from "../image.ts"
import type { Scenario } from "../scenario.ts"
import { API, DAEMON_PID, installPackage, noFailedUnit } from "./steps.ts"
import { pace } from "../../support/wait.ts"

const DOCKER_CLIENT = "docker run --rm --network shop busybox wget -qO- web"
const PLAIN_CLIENT = "ovl run --network shop -- curl http://web/"
const PAGE = "Welcome to the shop"
/** The pause between two requests of the steady client, and between two rounds of new clients, in seconds. */
const REQUEST_PAUSE = 1
const ROUND_PAUSE = 10

/** No registry is reachable, so both images are made of Debian's programs. */
const IMPORT_BUSYBOX = `mkdir -p image/bin image/etc; cp --parents /lib64/* $(ldd /bin/busybox | grep -o '/lib/\\S*') image
cp /bin/busybox image/bin; ln -s busybox image/bin/wget; tar -C image -c . | docker import - busybox`
const IMPORT_NGINX = `dpkg -x ${NGINX_DEB} image; cp --parents $(ldd image/usr/sbin/nginx | grep -o '/lib/\\S*') /etc/{passwd,group} image
mkdir -p image/{run,etc/nginx,var/lib/nginx,var/log/nginx}
echo 'daemon off; events {} http { access_log /dev/stdout; server { return 200 "${PAGE}"; } }' > image/etc/nginx/nginx.conf
tar -C image -c . | docker import --change 'CMD ["/usr/sbin/nginx"]' - nginx`

/** Prints the page for each request, or curl's error. */
const STEADY_CLIENT = `while sleep ${REQUEST_PAUSE}; do curl -fsS -m 60 http://web/; echo; done`
/** Writes 10 MB in a minute or so, which three of them cannot keep in /run. */
const LOUD_COMMAND = "while sleep 6; do yes GET /index.html 200 | head -n 50000; done"
const LOUD_WORKLOADS = 3

interface Room {
  memory: number
  run: number
}

/** Returns the available memory and the free space of /run, in MiB. */
async function roomOf(host: Guest): Promise<Room> {
  const output = await host.sh("grep MemAvailable /proc/meminfo; df -k --output=avail /run")
  const [memory, run] = output.match(/\d+/g)!.map((kibibytes) => Math.floor(Number(kibibytes) / 1_024))
  return { memory: memory!, run: run! }
}

export const smallHost: Scenario = {
  name: "small-host",
  from: null,
  isAlone: true,
  memoryMegabytes: 512,
  checks: ({ server, minutes }) => {
    const daemons = () => server.sh(`${DAEMON_PID} docker`)
    let daemonsAtStart = ""
    return {
      "the host runs Docker, and /run has a tenth of the memory, as with Debian's initramfs": async () => {
        // Debian's kernel enables AppArmor, and Docker then starts no container without the package.
        await server.sh(`DEBIAN_FRONTEND=noninteractive dpkg -i ${UBUNTU_DEBS}/apparmor_*.deb`)
        await server.sh(`mount -o remount,size=10% /run; systemctl start docker; ${IMPORT_BUSYBOX}; ${IMPORT_NGINX}`)
        await installPackage(server)
      },
      "the application starts": async () => {
        await server.sh("ovl install serve")
        await server.sh("ovl network create shop")
        await server.until("docker network inspect shop")
        await server.sh("docker run -d --network shop --name web nginx")
        await server.until(PLAIN_CLIENT)
        daemonsAtStart = await daemons()
      },
      [`it answers a steady client and new ones for ${minutes} minutes, beside workloads that log much`]: async () => {
        await server.untilStarted("steady", `--network shop -- sh -c '${STEADY_CLIENT} > /root/answers 2>&1'`)
        for (let n = 0; n < LOUD_WORKLOADS; n++)
          await server.untilStarted(`loud${n}`, `--network shop -- sh -c '${LOUD_COMMAND}'`)
        const rooms: Room[] = []
        for (const end = performance.now() + minutes * 60_000; performance.now() < end;) {
          for (const command of [DOCKER_CLIENT, PLAIN_CLIENT]) assert.match(await server.sh(command), new RegExp(PAGE))
          rooms.push(await roomOf(server))
          await pace(ROUND_PAUSE * 1_000)
        }
        const answers = (await server.sh("cat answers")).split("\n")
        assert.deepEqual([...new Set(answers)], [PAGE])
        const least = (kind: keyof Room) => Math.min(...rooms.map((room) => room[kind]))
        console.log(`    ${answers.length} steady answers, ${rooms.length} rounds of new clients`)
        console.log(`    least room between two rounds: ${least("memory")} MiB of memory, ${least("run")} MiB in /run`)
        assert.ok(least("run") >= 16, "systemd needs 16 MiB in /run to reload")
      },
      "no process was killed for lack of memory, no daemon has restarted, and the node is healthy": async () => {
        assert.equal(await server.sh("grep oom_kill /proc/vmstat"), "oom_kill 0")
        assert.equal(await daemons(), daemonsAtStart)
        await noFailedUnit(server)
        await server.until(`${API}/api/v1/status | tee /dev/stderr | grep -q '"health":"ok"'`)
      },
    }
  },
}
