import { parseCommandLine } from '../../cluster/arguments.ts'
import { runInSandbox } from '../../cluster/sandbox.ts'
import { HELP, parseOptions } from './options.ts'
import { testRealSize } from './real-size.ts'

// Rewrites and deletes gigabytes on real nodes under faults, and compares every result with an
// exact model.

const options = parseCommandLine(parseOptions, HELP)
if (options !== undefined) {
  await runInSandbox((sandbox) => testRealSize(sandbox, options), options.directory)
}
