import { readFileSync, writeFileSync } from 'node:fs'
import { parseCommandLine, parseFlags, UserError } from '../../cluster/arguments.ts'
import { runInSandbox } from '../../cluster/sandbox.ts'
import { plot, type Results } from './plot.ts'

const HELP = `npm run bench -- growth:plot --json FILE --svg FILE
  --json FILE  the results of \`growth --json\`
  --svg FILE   where to write the plot`

const files = parseCommandLine(parseFiles, HELP)
if (files !== undefined) {
  await runInSandbox(async () => {
    writeFileSync(files.svg, `${await plot(readResults(files.json))}\n`)
    return 0
  })
}

function parseFiles(args: readonly string[]) {
  if (args.includes('--help')) return undefined
  const { json, svg } = parseFlags(
    args,
    { json: { type: 'string' }, svg: { type: 'string' } },
    HELP
  )
  if (json === undefined || svg === undefined) throw new UserError('--json and --svg are required')
  return { json, svg }
}

function readResults(file: string): Results {
  try {
    return { samples: [], ...JSON.parse(readFileSync(file, 'utf8')) }
  } catch (error) {
    throw new UserError(`cannot read ${file}: ${error}`)
  }
}
