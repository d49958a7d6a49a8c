/** Hints about the workloads and the files of one host. */
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs"
import { dirname, join } from "node:path"
import type { Row } from "./hint.ts"
import { type Hosts, lacksHint, printedBy, run, startHint, statusHint } from "./hosts.ts"

const RUN_AGAIN = "ovl run -d --network red --name on-s1"

/** A tree for `ovl install --root`. */
async function imageOn(hosts: Hosts) {
  const node = await hosts.cluster.addNode("image")
  const root = join(hosts.cluster.scratch, "root")
  mkdirSync(root)
  return { node, root }
}

function findFile(root: string, name: RegExp): string {
  return join(root, readdirSync(root, { recursive: true, encoding: "utf8" }).find((path) => name.test(path))!)
}

export const WORKLOAD_ROWS: Row<Hosts>[] = [
  {
    text: "choose another --name, or remove that one",
    async situation(hosts) {
      const [s1] = await hosts.start(["s1"])
      return {
        printed: printedBy(s1, RUN_AGAIN, this.text),
        follow: (command) => run(s1, command("ovl rm")),
        isCured: () => run(s1, RUN_AGAIN) !== "",
      }
    },
  },
  {
    text: ", or use --force",
    codes: ["workload_running"],
    async situation(hosts) {
      const [s1] = await hosts.start(["s1"])
      const printed = printedBy(s1, "ovl rm on-s1", this.text)
      return { printed, follow: () => s1.ovl("rm on-s1 --force"), isCured: () => s1.ovl("ps -q") === "" }
    },
  },
  {
    text: "` stops the workload",
    source: "endpoint-manager.ts",
    codes: ["endpoint_of_workload"],
    async situation(hosts) {
      const [s1] = await hosts.start(["s1"])
      return {
        printed: printedBy(s1, "ovl detach on-s1", this.text),
        follow: (command) => run(s1, command("ovl rm")),
        isCured: () => s1.ovl("endpoint ls -q") === "",
      }
    },
  },
  {
    text: "removes an exited workload",
    codes: ["workload_exited"],
    async situation(hosts) {
      const [s1] = await hosts.start(["s1"])
      s1.ovl("stop on-s1")
      return {
        printed: printedBy(s1, "ovl run --rm --network red -- true", this.text),
        follow: (command) => run(s1, command("ovl rm").replace("NAME", "on-s1")),
        isCured: () => s1.ovl("ps -q") === "",
      }
    },
  },
  {
    text: "or choose another name with the label ovl.service.name",
    async situation(hosts) {
      const [s1] = await hosts.start(["s1"])
      s1.ovl("network create blue")
      for (const network of ["red", "blue"]) s1.ovl(`service create web --network ${network} --port 80`)
      s1.ovl("run -d --network red --name member --label ovl.service.name=web --label ovl.service.port=81")
      return {
        printed: await statusHint(s1, this.text),
        follow: (command) => run(s1, command("ovl service rm")),
        isCured: () => lacksHint(s1, this.text) && s1.try("service inspect web.blue").status === 0,
      }
    },
  },
  {
    text: "keep the route; remove all endpoints with egress",
    sites: 0,
    async situation(hosts) {
      const [s1] = await hosts.start(["s1"])
      s1.machine.run("ip route add 172.18.5.0/24 via 192.168.1.1")
      return {
        printed: await statusHint(s1, this.text),
        follow(command) {
          run(s1, `${command("ovl stop")} on-s1`)
          run(s1, `${command("ovl start")} on-s1`)
        },
        isCured: () => lacksHint(s1, this.text) && s1.endpoint("on-s1").egress?.gateway === "172.19.0.1",
      }
    },
  },
  {
    text: "it applies after `ovl down`",
    async situation(hosts) {
      const [s1] = await hosts.start(["s1"])
      s1.ovl("run -d --network red --name once -- sleep 1000")
      const extra = ["--egress-subnet", "172.30.0.0/16"]
      const printed = await startHint(s1, ["serve", ...extra], this.text)
      await s1.daemon!.waitForOutput("is ready")
      return {
        printed,
        async follow(command) {
          run(s1, command("ovl down"))
          await s1.resume({ extra })
        },
        isCured: () => s1.try("endpoint inspect on-s1").stdout.includes("172.30.0.1"),
      }
    },
  },
  {
    text: "stop them and remove everything with `ovl down`",
    sites: 2,
    codes: ["workloads_running"],
    async situation(hosts) {
      const [s1] = await hosts.start(["s1"])
      await s1.stop()
      return {
        printed: printedBy(s1, "ovl doctor --fix", this.text),
        follow: (command) => run(s1, command("ovl down")),
        isCured: () => !s1.try("doctor -v").stdout.includes(this.text),
      }
    },
  },
  {
    text: "accepts the present rules",
    async situation(hosts) {
      const [, c1] = await hosts.start(["s1", "c1"])
      await c1.stop()
      writeFileSync(join(c1.dataDir, "user-rules.json"), JSON.stringify([{ family: 4, rules: ["lost"] }]))
      await c1.resume()
      return {
        printed: await statusHint(c1, this.text),
        follow: (command) => c1.machine.sh(command("rm ")),
        isCured: () => lacksHint(c1, this.text),
      }
    },
  },
  {
    text: "clears this warning",
    async situation(hosts) {
      const [, c1] = await hosts.start(["s1", "c1"])
      await c1.stop()
      writeFileSync(join(c1.dataDir, "catalog.json"), "{")
      await c1.resume()
      return {
        printed: await statusHint(c1, this.text),
        follow: (command) => c1.machine.sh(command("rm -rf")),
        isCured: () => lacksHint(c1, this.text),
      }
    },
  },
  {
    text: ", then try again",
    sites: 0,
    async situation(hosts) {
      const { node, root } = await imageOn(hosts)
      const foreign = join(root, "opt/cni/bin/ovl")
      mkdirSync(dirname(foreign), { recursive: true })
      writeFileSync(foreign, "another program")
      hosts.files.push(foreign, `${foreign}.old`)
      run(node, `ovl install serve --root ${root}`)
      const install = `install cni --root ${root}`
      return {
        printed: printedBy(node, `ovl ${install}`, this.text),
        follow: (command) => node.machine.sh(command("mv ")),
        isCured: () => node.try(install).status === 0,
      }
    },
  },
  {
    text: "then repeat the first `ovl install`",
    codes: ["install_record_corrupt"],
    async situation(hosts) {
      const { node, root } = await imageOn(hosts)
      const install = `ovl install join 192.168.1.99 --root ${root}`
      run(node, install)
      const unit = findFile(root, /system\/ovl\.service$/)
      writeFileSync(findFile(root, /(manifest|installed)[\w-]*\.json$/), "{")
      return {
        printed: printedBy(node, install, this.text),
        follow(command) {
          node.machine.sh(command("rm /"))
          run(node, `${install} --force`)
        },
        isCured: () => run(node, install) !== undefined && readFileSync(unit, "utf8").includes("join 192.168.1.99"),
      }
    },
  },
  {
    text: "--force replaces the files that were kept",
    async situation(hosts) {
      const { node, root } = await imageOn(hosts)
      const install = `ovl install serve --root ${root}`
      run(node, install)
      const unit = findFile(root, /system\/ovl\.service$/)
      const config = join(root, "etc/ovl/config.yaml")
      for (const path of [unit, config]) writeFileSync(path, `${readFileSync(path, "utf8")}# edited\n`)
      const isEdited = (path: string) => readFileSync(path, "utf8").includes("# edited")
      return {
        printed: printedBy(node, install, this.text),
        follow: () => run(node, `${install} --force`),
        isCured: () => !isEdited(unit) && isEdited(config),
      }
    },
  },
]
