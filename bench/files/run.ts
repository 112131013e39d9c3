import { parseCommandLine, parseFlags, UserError } from '../../cluster/arguments.ts'
import { runInSandbox } from '../../cluster/sandbox.ts'
import { parseSize } from '../../src/base/platform/units.ts'
import { transferLargeFile } from './large-file.ts'
import { measureThroughput } from './throughput.ts'

// `npm run bench -- files`: measures writes and reads of small and large files.

const HELP = `npm run bench -- files [--seconds 6]
npm run bench -- files --large 10GB [--memory 512MiB]
  --seconds N     duration of each load on three nodes
  --large SIZE    instead, stream one file of this size into one node and back
  --memory SIZE   the limit for the node and for each command; needs Linux and prlimit`

const FLAGS = {
  seconds: { type: 'string', default: '6' },
  large: { type: 'string' },
  memory: { type: 'string', default: '512MiB' },
  help: { type: 'boolean', default: false }
} as const

function sizeOf(flag: string, text: string): number {
  const size = parseSize(text)
  if (!size) throw new UserError(`--${flag} must be a size such as 512MiB or 10GB; got ${text}`)
  return size
}

function parseOptions(args: readonly string[]) {
  const { seconds, large, memory, help } = parseFlags(args, FLAGS, HELP)
  if (help) return undefined
  if (!(Number(seconds) > 0)) throw new UserError(`--seconds must be positive; got ${seconds}`)
  const size = large === undefined ? undefined : sizeOf('large', large)
  return { ms: Number(seconds) * 1_000, size, memory: sizeOf('memory', memory) }
}

const options = parseCommandLine(parseOptions, HELP)
if (options !== undefined) {
  const { ms, size, memory } = options
  await runInSandbox(async (sandbox) => {
    if (size === undefined) console.log(await measureThroughput(sandbox, ms))
    else console.log(await transferLargeFile(sandbox, size, memory))
    return 0
  })
}
