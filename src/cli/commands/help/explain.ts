import { defineCommand } from "../../command.ts"

export const explain = defineCommand({
  path: ["explain"],
  task: "Inspect and troubleshoot",
  summary: "Explain an error code: meaning, usual causes and remedy",
  details:
    "--json and -v show the code of an error. Codes never change between versions, so scripts can rely on them. Without CODE, lists all codes.",
  examples: [
    { what: "One code", line: "ovl explain subnet_overlap" },
    { what: "All codes", line: "ovl explain | less" },
  ],
  arguments: {
    code: {
      name: "CODE",
      description: "Code of an error, or of a problem in `ovl status`",
      optional: true,
      format: "code",
    },
  },
  async run(context) {
    const { code } = context.arguments
    const { codeDocument, codeDocuments, codeListText, codeText, lookUp } = await import("../../render/codes.ts")
    if (code === undefined) {
      context.writeResult(codeDocuments(), () => codeListText(context.style))
      return
    }
    const row = lookUp(code)
    context.writeResult(codeDocument(code, row), () => codeText(code, row, context.style))
  },
})
