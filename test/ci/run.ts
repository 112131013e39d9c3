import { existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { homedir } from 'node:os'
import { dirname, join } from 'node:path'
import { longParts, PART_MINUTES } from '../long-parts.ts'
import { openCheckout } from './checkout.ts'
import { type LastRun, schedule, withPostponed, withRun } from './schedule.ts'

// Chooses the long parts for .ci/run, and remembers which have run.

const HELP = `node test/ci/run.ts schedule
  print "PART REASON SECONDS" for each part, in order
node test/ci/run.ts record PART FAILURES SECONDS
  add a run to the history
node test/ci/run.ts postpone PART
  remember that a touched part was left out`

/** The time to plan for a part that has never run. */
const UNKNOWN_SECONDS = 2 * PART_MINUTES * 60

const file = process.env.CI_HISTORY || join(homedir(), '.cache', 'keymesh', 'ci-history.json')
const history: readonly LastRun[] = existsSync(file) ? JSON.parse(readFileSync(file, 'utf8')) : []
const checkout = openCheckout(process.cwd(), process.env.CI_BASE)
const [command, part, failures, seconds] = process.argv.slice(2)

function save(runs: readonly LastRun[]): void {
  const partial = `${file}.${process.pid}`
  mkdirSync(dirname(file), { recursive: true })
  writeFileSync(partial, JSON.stringify(runs, undefined, 2), { flush: true })
  renameSync(partial, file)
}

if (command === 'schedule') {
  for (const { name, reason } of schedule(longParts(), history, checkout)) {
    const planned = history.find((run) => run.part === name)?.seconds ?? UNKNOWN_SECONDS
    console.log(`${name} ${reason} ${planned}`)
  }
} else if (command === 'record' && part !== undefined && seconds !== undefined) {
  const { commit } = checkout
  save(withRun(history, { part, commit, hasPassed: failures === '0', seconds: Number(seconds) }))
} else if (command === 'postpone' && part !== undefined) {
  save(withPostponed(history, part, checkout))
} else {
  console.error(HELP)
  process.exitCode = 2
}
