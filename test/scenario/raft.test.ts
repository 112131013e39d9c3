import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import path from 'node:path'
import { expect, test } from 'vitest'
import { runScript } from './raft-script.ts'

// Each file in scripts/ must produce the golden trace of the same name in expected/, while the Raft
// invariants are checked. UPDATE_GOLDEN=1 rewrites the traces.

const FOLDER = import.meta.dirname
const scripts = readdirSync(FOLDER).filter((file) => /^raft-.*(?<!\.out)\.txt$/.test(file))

test.each(scripts)('%s', (file) => {
  const trace = runScript(readFileSync(path.join(FOLDER, file), 'utf8'))
  const golden = path.join(FOLDER, file.replace('.txt', '.out.txt'))
  if (process.env.UPDATE_GOLDEN === '1') writeFileSync(golden, trace)
  expect(trace).toBe(readFileSync(golden, 'utf8'))
})

test('every golden trace has its script', () => {
  const golden = readdirSync(FOLDER).filter((file) => /^raft-.*\.out\.txt$/.test(file))
  expect(golden.sort()).toEqual(scripts.map((file) => file.replace('.txt', '.out.txt')).sort())
})
