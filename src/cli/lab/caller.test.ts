import { expect, test } from "bun:test"
import { userBeforeSudo } from "../sudo-user.ts"
import { LAB_RUN } from "./caller.ts"

const FILES = { passwd: "dev:x:1000:1000::/home/dev:/bin/sh\n", group: "docker:x:998:dev\n" }
const SUDO = { SUDO_UID: "1000", SUDO_GID: "100", SUDO_USER: "dev" }

test.each(["/usr/bin/ovl lab run lab.yaml -- pytest", "/usr/bin/env PATH=/bin ovl lab -q run -- pytest"])(
  "sudo %s has the user before sudo, with that user's groups",
  (command) => {
    const user = userBeforeSudo({ ...SUDO, SUDO_COMMAND: command }, LAB_RUN, FILES)
    expect(user).toEqual({ uid: 1000, gid: 100, groups: [998], name: "dev", home: "/home/dev" })
  },
)

test.each(["/bin/bash", "/usr/bin/make test"])("below sudo %s, the caller is root", (command) => {
  expect(userBeforeSudo({ ...SUDO, SUDO_COMMAND: command }, LAB_RUN, FILES)).toBeUndefined()
})

test("a user who is not in /etc/passwd has the name and the group that sudo reports", () => {
  expect(userBeforeSudo(SUDO, LAB_RUN, { passwd: "", group: "" })).toMatchObject({ uid: 1000, gid: 100, name: "dev" })
})
