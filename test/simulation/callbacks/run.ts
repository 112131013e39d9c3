import { loadHash } from '../../../src/base/protocol/keys/partitioning.ts'
import { Violation } from '../../../src/testing/simulation/violation.ts'
import { seeds } from '../../scale.ts'
import { type CallbackReport, runCallbackSeed } from './seed.ts'
import { TRANSITIONS, type Transition } from './transitions.ts'

// `TEST_FIRST_SEED=1 TEST_SEEDS=100 node test/simulation/callbacks/run.ts` runs seeds in this
// process. It prints a line for each that fails, and what the others have covered.

await loadHash()
const reports: CallbackReport[] = []
let failed = 0
for (const seed of seeds(100)) {
  try {
    reports.push(await runCallbackSeed(seed))
  } catch (error) {
    failed++
    const problem = error instanceof Violation ? error.message : (error as Error).stack
    console.log(`seed ${seed}: ${problem?.replaceAll(/\n\s*/g, ' | ')}`)
  }
}

const sum = (count: Exclude<keyof CallbackReport, 'transitions'>): number =>
  reports.reduce((total, report) => total + report[count], 0)
const seedsWith = (...wanted: Transition[]): number =>
  reports.filter(({ transitions }) => wanted.every((one) => transitions.has(one))).length

console.log(
  [
    `callbacks: ${sum('writing') + sum('coinMoves')} writing, ${sum('readOnly')} read-only`,
    `keys that expire, lose their lease or are deleted: ${sum('visitors')}`,
    `seeds with: ${TRANSITIONS.map((one) => `${one} ${seedsWith(one)}`).join(', ')}`,
    `seeds with an election, a move and an upgrade: ${seedsWith('election', 'move', 'upgrade')}`,
    `${reports.length} passed, ${failed} failed`
  ].join('\n')
)
process.exitCode = failed === 0 ? 0 : 1
