import process from 'node:process'
import { parseCommandLine } from '../../cluster/arguments.ts'
import { runInSandbox, type Sandbox } from '../../cluster/sandbox.ts'
import { findUnshareFlags, isIsolated, runIsolated, setUpIsolation } from './isolation.ts'
import { HELP, type Options, parseOptions } from './options.ts'
import { soak } from './soak/soak.ts'
import { torture } from './torture.ts'

// `npm run torture` injects faults into real processes and checks the client histories.

const options = parseCommandLine(parseOptions, HELP)
if (options !== undefined) await enter(options)

async function enter(options: Options): Promise<void> {
  const flags = isIsolated ? [] : findUnshareFlags()
  if (options.network === 'namespaces' && flags === undefined) {
    console.error('--network namespaces requires root or user namespaces; use --network proxies')
    process.exit(2)
  }
  if (isIsolated) setUpIsolation()
  else if (flags !== undefined) {
    process.exit(await runIsolated(flags, new URL(import.meta.url), process.argv.slice(2)))
  }
  const run = (sandbox: Sandbox): Promise<number> =>
    options.soak === undefined ? torture(sandbox, options) : soak(sandbox, options, options.soak)
  await runInSandbox(run, options.directory)
}
