import { readFileSync, writeFileSync } from 'node:fs'
import { parseCommandLine, parseFlags, UserError } from '../../cluster/arguments.ts'
import { runInSandbox } from '../../cluster/sandbox.ts'

/** The command `NAME:plot`, which turns the results of the benchmark `name` into an SVG file. */
export async function runPlotCommand<Results extends { readonly samples: readonly unknown[] }>(
  name: string,
  plot: (results: Results) => Promise<string>
): Promise<void> {
  const help = `npm run bench -- ${name}:plot --json FILE --svg FILE
  --json FILE  the results of \`${name} --json\`
  --svg FILE   where to write the plot`
  const files = parseCommandLine((args) => parseFiles(args, help), help)
  if (files === undefined) return
  await runInSandbox(async () => {
    writeFileSync(files.svg, `${await plot(readResults<Results>(files.json))}\n`)
    return 0
  })
}

function parseFiles(args: readonly string[], help: string) {
  if (args.includes('--help')) return undefined
  const flags = { json: { type: 'string' }, svg: { type: 'string' } } as const
  const { json, svg } = parseFlags(args, flags, help)
  if (json === undefined || svg === undefined) throw new UserError('--json and --svg are required')
  return { json, svg }
}

function readResults<Results>(file: string): Results {
  try {
    return { samples: [], ...JSON.parse(readFileSync(file, 'utf8')) }
  } catch (error) {
    throw new UserError(`cannot read ${file}: ${error}`)
  }
}
