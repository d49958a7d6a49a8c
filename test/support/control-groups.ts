/** A control group of its own for a test machine, in each hierarchy that this machine has mounted. */
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs"
import { dirname, join } from "node:path"
import { run } from "./host.ts"
import { untilSync } from "./wait.ts"

interface Hierarchy {
  /** As in /proc/self/cgroup, such as `cpu,cpuacct`. Empty for version 2. */
  controllers: string
  directory: string
}

export class ControlGroups {
  readonly #hierarchies = mountedHierarchies(`ovl-test-${crypto.randomUUID()}`)

  constructor() {
    for (const { controllers, directory } of this.#hierarchies) {
      mkdirSync(directory)
      // A new cpuset of version 1 has no processor, and so takes no process.
      if (controllers.split(",").includes("cpuset"))
        for (const file of ["cpuset.cpus", "cpuset.mems"])
          writeFileSync(join(directory, file), readFileSync(join(dirname(directory), file)))
    }
    process.on("exit", this.remove)
  }

  /** The hierarchies of version 1, by their controllers. */
  get version1(): string[] {
    return this.#hierarchies.flatMap(({ controllers }) => controllers || [])
  }

  /** Shell commands that move the shell into the groups, and in version 2 into their subgroup `leaf`. */
  enter(leaf = ""): string {
    const directories = this.#hierarchies.map(({ controllers, directory }) => join(directory, controllers ? "" : leaf))
    return directories
      .map((path) => `{ [ -d '${path}' ] || mkdir '${path}'; } && echo 0 >'${path}/cgroup.procs'`)
      .join(" && ")
  }

  /** Waits until their processes have ended. The groups are the kernel's and would outlive the test. */
  readonly remove = (): void => {
    process.off("exit", this.remove)
    const remaining = () => this.#hierarchies.map(({ directory }) => directory).filter(existsSync)
    untilSync(() => {
      for (const directory of remaining()) Bun.spawnSync(["find", directory, "-depth", "-type", "d", "-delete"])
      return remaining().length === 0
    })
  }
}

function mountedHierarchies(group: string): Hierarchy[] {
  const mounts = run("findmnt -rn -t cgroup,cgroup2 -o FSTYPE,TARGET,OPTIONS")
    .trim()
    .split("\n")
    .map((line) => line.split(" "))
  const memberships = readFileSync("/proc/self/cgroup", "utf8").matchAll(/^\d+:([^:]*):(.*)$/gm)
  return [...memberships].flatMap(([, controllers = "", own = ""]) => {
    const [, target] =
      mounts.find(([type, , options]) =>
        controllers ? `,${options},`.includes(`,${controllers},`) : type === "cgroup2",
      ) ?? []
    // In version 2, only the root passes controllers on while it has processes.
    return target === undefined ? [] : { controllers, directory: join(target, controllers ? own : "", group) }
  })
}
