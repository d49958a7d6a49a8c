import { describe, expect, test } from "bun:test"
import { type Candidate, completionText } from "./names.ts"
import { complete, type Names } from "./complete.ts"

const THERE: Record<string, string[]> = {
  network: ["red", "green", "grey"],
  workload: ["web", "db"],
  key: ["config/", "web"],
}

const names: Names = async (format, _, labHost) => {
  const words = labHost === null ? (THERE[format] ?? []) : [`${format}-of-${labHost.host}-${labHost.lab}`]
  return words.map((word): Candidate => ({ word, description: `a ${format}` }))
}

/** Returns the completions for a cursor at the end of `line`, or in parentheses what the shell completes itself. */
async function offered(line: string): Promise<string> {
  const { candidates, shell } = await complete(line.split(" "), names)
  return shell === "nothing" ? candidates.map(({ word }) => word).join(" ") : `(${shell})`
}

describe("words", () => {
  test("commands, at the top and within a group", async () => {
    expect(await offered("ne")).toBe("network")
    expect(await offered("")).toStartWith("lab serve join ")
    expect(await offered("network ")).toStartWith("create ls inspect update rm ")
    expect(await offered("lab link ")).toBe("down up set")
    expect(await offered("--json network c")).toBe("create connect")
    expect(await offered("help token ")).toBe("create generate ls rm")
    expect(await offered("help token create ")).toBe("")
  })

  test("an option is completed from its beginning", async () => {
    expect(await offered("network create --sec")).toBe("--secure")
  })

  test("options of the command and global ones; a given option only again if it is repeatable", async () => {
    expect(await offered("network create red --int")).toBe("--internal")
    expect(await offered("network create red --internal --int")).toBe("")
    expect(await offered("run --network red --net")).toBe("--network")
    expect(await offered("network create red --js")).toBe("--json")
    expect(await offered("--js")).toBe("--json")
  })

  test("every candidate has a description", async () => {
    for (const line of ["", "network ", "lab ", "network create --"]) {
      const { candidates } = await complete(line.split(" "), names)
      for (const { word, description } of candidates) expect(description, word).not.toBe("")
    }
  })
})

describe("values", () => {
  test("choices, after a space or an equals sign", async () => {
    expect(await offered("token create --role ")).toBe("client server")
    expect(await offered("token create --role=s")).toBe("--role=server")
    expect(await offered("completion ")).toBe("bash zsh fish")
  })

  test("names of existing objects", async () => {
    expect(await offered("network rm ")).toBe("red green grey")
    expect(await offered("network rm red g")).toBe("green grey")
    expect(await offered("network inspect RE")).toBe("red")
    expect(await offered("--socket /x network rm r")).toBe("red")
    expect(await offered("stop ")).toBe("web db")
    expect(await offered("kv get ")).toBe("config/ web")
    expect(await offered("kv get web ")).toBe("")
  })

  test("each item of a list", async () => {
    expect(await offered("run --network red,g")).toBe("red,green red,grey")
    expect(await offered("run --network=red,green,")).toBe("--network=red,green,grey")
    expect(await offered("run --network red,")).toBe("red,green red,grey")
  })

  test("nothing is offered for a new name", async () => {
    expect(await offered("network create ")).toBe("")
    expect(await offered("run --name ")).toBe("")
  })

  test("the shell completes paths", async () => {
    expect(await offered("snapshot save ")).toBe("(files)")
    expect(await offered("serve --data-dir ")).toBe("(folders)")
    expect(await offered("--config ")).toBe("(files)")
  })
})

describe("the command that ovl is to run", () => {
  test("the shell completes its program, then its files", async () => {
    expect(await offered("exec web ")).toBe("(programs)")
    expect(await offered("exec web -- pi")).toBe("(programs)")
    expect(await offered("exec web ping --")).toBe("(files)")
    expect(await offered("run --network red -- ping -c ")).toBe("(files)")
    expect(await offered("exec -i w")).toBe("web")
  })
})

test("ovl on a lab host is completed with the names of that host's daemon", async () => {
  expect(await offered("lab exec n1 ovl netw")).toBe("network")
  expect(await offered("lab exec n1 -- ovl network rm ")).toBe("network-of-n1-undefined")
  expect(await offered("lab exec --name bugs n1 ovl exec ")).toBe("workload-of-n1-bugs")
  expect(await offered("lab exec --name=bugs n1 /usr/local/bin/ovl kv get ")).toBe("key-of-n1-bugs")
  expect(await offered("lab exec n1 ovl exec web -- cat ")).toBe("(files)")
  expect(await offered("lab exec n1 ping ")).toBe("(files)")
})

test("invalid lines cause no error", async () => {
  for (const line of [
    "netwrok ",
    "network nonsense ",
    "network create --nonsense ",
    "-",
    "--",
    "run -- ",
    "--json=",
    "=",
  ])
    expect(await offered(line)).toBeString()
  expect(await offered("--")).toContain("--json")
})

test("output for the shell scripts, without names that a shell would interpret", () => {
  const candidates = ["red", "$(reboot)", "a b", "x;y"].map((word) => ({ word, description: "one\ttwo\n" }))
  expect(completionText({ candidates, shell: "nothing" })).toBe("nothing\nred\tone two \n")
})
