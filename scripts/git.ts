/** Runs git on the repository of one tree, and on no other. */
import { spawnSync } from "node:child_process"
import { join } from "node:path"

/** The variables that select a repository or a part of one. Git sets them for its hooks (`git rev-parse --local-env-vars`). */
const REPOSITORY_VARIABLES =
  /^GIT_(DIR|COMMON_DIR|WORK_TREE|INDEX_FILE|OBJECT_DIRECTORY|ALTERNATE_OBJECT_DIRECTORIES|SHALLOW_FILE|GRAFT_FILE|NAMESPACE)$/

/**
 * The output of git for the repository `root/.git`; null without git, without that repository, or if the command fails.
 * Git would otherwise take a repository of a parent directory for a tree that came as an archive. A repository that is
 * named may also belong to another user, as under `sudo`.
 */
export function git(root: string, ...args: string[]): string | null {
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !REPOSITORY_VARIABLES.test(name)))
  const done = spawnSync("git", [`--git-dir=${join(root, ".git")}`, ...args], { cwd: root, env, encoding: "utf8" })
  return done.status === 0 ? done.stdout.trim() : null
}

/** The short hash of HEAD, or "" without git or without a commit. */
export function currentCommit(root: string): string {
  return git(root, "rev-parse", "--short=12", "HEAD") ?? ""
}

/** The time of HEAD in seconds since 1970, or null. */
export function commitTime(root: string): number | null {
  const seconds = git(root, "log", "-1", "--no-show-signature", "--format=%ct")
  return seconds === null ? null : Number(seconds)
}
