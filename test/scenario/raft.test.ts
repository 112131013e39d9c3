import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import path from 'node:path'
import { expect, test } from 'vitest'
import { runScript } from './raft-script.ts'

// Each file in scripts/ must produce the golden trace of the same name in expected/, while the Raft
// invariants are checked. UPDATE_GOLDEN=1 rewrites the traces.

const SCRIPTS = path.join(import.meta.dirname, 'scripts')
const EXPECTED = path.join(import.meta.dirname, 'expected')

test.each(readdirSync(SCRIPTS))('%s', (file) => {
  const trace = runScript(readFileSync(path.join(SCRIPTS, file), 'utf8'))
  const golden = path.join(EXPECTED, file)
  if (process.env.UPDATE_GOLDEN === '1') writeFileSync(golden, trace)
  expect(trace).toBe(readFileSync(golden, 'utf8'))
})

test('every golden trace has its script', () => {
  expect(readdirSync(EXPECTED).sort()).toEqual(readdirSync(SCRIPTS).sort())
})
