import { spawnSync } from 'node:child_process'
import { installNode } from '../scripts/download.ts'
import { RUNNER_OUTPUT, STEP_VARIABLE } from './report/progress.ts'

// `node test/with-node.ts VERSION COMMAND...` runs tests whose nodes and `keymesh` commands use
// that version of Node.js.

const [version = '', program = '', ...args] = process.argv.slice(2)
const env = { ...process.env, TEST_NODE: await installNode(version) }
const stdio = [0, 1, 2, ...(STEP_VARIABLE in env ? [RUNNER_OUTPUT] : [])]
process.exitCode = spawnSync(program, args, { env, stdio }).status ?? 1
