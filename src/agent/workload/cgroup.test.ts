import { expect, test } from "bun:test"
import { findHierarchy, groupOfProcess, sliceOfService } from "./cgroup.ts"

const V1 = `30 20 0:25 / /sys/fs/cgroup rw,relatime - tmpfs tmpfs rw,mode=755
31 30 0:26 / /sys/fs/cgroup/cpu,cpuacct rw,relatime shared:9 - cgroup cgroup rw,cpu,cpuacct
32 30 0:27 / /sys/fs/cgroup/memory rw,relatime - cgroup cgroup rw,memory
33 30 0:28 / /sys/fs/cgroup/unified rw,relatime - cgroup2 cgroup2 rw
`
const V2 = "29 23 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate,memory_recursiveprot\n"

test("finds a controller in its own hierarchy (v1) or in the unified one (v2)", () => {
  const none = () => ""
  expect(findHierarchy(V1, "cpu", none)).toEqual({ version: 1, path: "/sys/fs/cgroup/cpu,cpuacct" })
  expect(findHierarchy(V1, "memory", none)).toEqual({ version: 1, path: "/sys/fs/cgroup/memory" })
  expect(findHierarchy(V1, "pids", none)).toBeNull()
  expect(findHierarchy(V1, "pids", () => "pids\n")).toEqual({ version: 2, path: "/sys/fs/cgroup/unified" })
  expect(findHierarchy(V2, "memory", () => "cpuset cpu io memory pids\n")).toEqual({
    version: 2,
    path: "/sys/fs/cgroup",
  })
  expect(findHierarchy("", "memory", none)).toBeNull()
})

test("the topmost mount of a place counts", () => {
  const above = `${V1}40 20 0:40 /inner /mnt/memory rw - cgroup none rw,memory\n`
  expect(findHierarchy(above, "memory", () => "")).toEqual({ version: 1, path: "/mnt/memory" })
})

test("a workload's scope goes into the slice of a system service only", () => {
  expect(sliceOfService("0::/system.slice/ovl.service\n")).toBe("system.slice")
  expect(sliceOfService("2:pids:/\n1:name=systemd:/a.slice/a-b.slice/ovl.service\n")).toBe("a-b.slice")
  expect(sliceOfService("0::/user.slice/user-0.slice/session-3.scope\n")).toBeNull()
  expect(sliceOfService("0::/user.slice/user-0.slice/user@0.service/app.slice/ovl.service\n")).toBeNull()
})

test("finds the group of a process in each hierarchy", () => {
  const text = "3:cpuset:/\n2:cpu,cpuacct:/a.scope\n0::/b.scope\n"
  expect(["cpu", "", "pids"].map((controller) => groupOfProcess(text, controller))).toEqual([
    "/a.scope",
    "/b.scope",
    null,
  ])
})
