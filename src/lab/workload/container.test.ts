import { expect, test } from "bun:test"
import { mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { type ContainerTask, removeContainers } from "./container.ts"

test("a container that its engine does not remove is an error", () => {
  const folder = mkdtempSync(join(tmpdir(), "ovl-engine-"))
  try {
    writeFileSync(join(folder, "podman"), '#!/bin/sh\n[ "$1" = ps ] && echo stuck\n', { mode: 0o755 })
    const named = (name: string) =>
      ({ lab: "mine", container: { engine: "podman", name, env: { PATH: folder } } }) as unknown as ContainerTask
    expect(() => removeContainers(named("gone"), 50)).not.toThrow()
    expect(() => removeContainers(named("stuck"), 50)).toThrow("podman has not removed the container stuck")
  } finally {
    rmSync(folder, { recursive: true })
  }
})
