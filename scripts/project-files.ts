import { readdirSync } from "node:fs"
import { join } from "node:path"

const NOT_OF_THE_PROJECT = ["node_modules", "dist", ".git", ".cache"]

/** All files except installed, built and cached ones, logs, and those of git. Relative to `root`, sorted. */
export function projectFiles(root: string): string[] {
  const entries = readdirSync(root, { withFileTypes: true }).filter(({ name }) => !NOT_OF_THE_PROJECT.includes(name))
  const paths = entries.flatMap((entry) => {
    if (!entry.isDirectory()) return entry.isFile() ? [entry.name] : []
    const below = new Bun.Glob("**/*").scanSync({ cwd: join(root, entry.name), dot: true, onlyFiles: true })
    return [...below].map((path) => `${entry.name}/${path}`)
  })
  return paths.filter((path) => !path.endsWith(".log")).sort()
}
