import { readFileSync, writeFileSync } from 'node:fs'
import { parseCommandLine, parseFlags, UserError } from '../../cluster/arguments.ts'
import { runInSandbox } from '../../cluster/sandbox.ts'

/**
 * The command `NAME:plot`, which turns the results of the benchmark `name` into an SVG file. If
 * `others` describes further results, `--json` may be repeated for them.
 */
export async function runPlotCommand<Results extends { readonly samples: readonly unknown[] }>(
  name: string,
  plot: (...results: [Results, ...never[]]) => Promise<string>,
  others?: string
): Promise<void> {
  const help = `npm run bench -- ${name}:plot --json FILE --svg FILE
  --json FILE  the results of \`${name} --json\`${others ? `; repeat it to add ${others}` : ''}
  --svg FILE   where to write the plot`
  const files = parseCommandLine((args) => parseFiles(args, help, others !== undefined), help)
  if (files === undefined) return
  await runInSandbox(async () => {
    const results = files.json.map(readResults<Results>) as [Results, ...never[]]
    writeFileSync(files.svg, `${await plot(...results)}\n`)
    return 0
  })
}

function parseFiles(args: readonly string[], help: string, isRepeatable: boolean) {
  if (args.includes('--help')) return undefined
  const flags = { json: { type: 'string', multiple: true }, svg: { type: 'string' } } as const
  const { json, svg } = parseFlags(args, flags, help)
  if (json === undefined || svg === undefined) throw new UserError('--json and --svg are required')
  if (json.length > 1 && !isRepeatable) throw new UserError('--json may be given only once')
  return { json, svg }
}

function readResults<Results>(file: string): Results {
  try {
    return { samples: [], ...JSON.parse(readFileSync(file, 'utf8')) }
  } catch (error) {
    throw new UserError(`cannot read ${file}: ${error}`)
  }
}
