/** Unpacks Debian's newest Docker and etcd for the harnesses, as a suite's preparation does. */
import { CURRENT_PROGRAMS } from "../test/suites.ts"
import { ROOT } from "./compile.ts"

const { exitCode } = Bun.spawnSync(["sh", "-c", CURRENT_PROGRAMS], { cwd: ROOT, stdio: ["ignore", 2, 2] })
process.exitCode = exitCode
