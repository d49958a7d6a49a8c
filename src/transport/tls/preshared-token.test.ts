import { expect, test } from "bun:test"
import { withoutSecrets } from "../../base/secrets.ts"
import { parsePresharedToken } from "./preshared-token.ts"

const SECRET = "0123456789abcdef".repeat(2)
const TOKEN = `ovl3.20270131T120000Z.${SECRET}`

test("a token that was written by hand has its expiry, whatever white space surrounds it", () => {
  expect(parsePresharedToken(` ${TOKEN}\n`)).toEqual({
    ...parsePresharedToken(TOKEN),
    expires: "2027-01-31T12:00:00.000Z",
  })
})

test.each([
  [TOKEN.slice(0, -1), "has 31 characters, and needs at least 32"],
  [TOKEN.replace(SECRET, "x".repeat(64)), "is not random"],
  [`${TOKEN}=`, "may have only letters"],
  [TOKEN.replace("0131", "0231"), "its expiry is not a time"],
  [`ovl3.never.${SECRET}`, "its expiry is not a time"],
  [`ovl3.${SECRET}`, "the form ovl3.EXPIRY.SECRET"],
])("%s is refused", (text, why) => {
  expect(() => parsePresharedToken(text)).toThrow(why)
})

test("logs hide a token", () => {
  expect(withoutSecrets(`network ${TOKEN}: not found`)).toBe("network [token]: not found")
})
