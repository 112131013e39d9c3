import { mkdirSync, mkdtempSync, readdirSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, test } from 'vitest'
import {
  buildReport,
  needsConsent,
  type Report,
  recover,
  recoveryResult
} from '../../../../src/cli/node/recover.ts'
import type { RecoveredPartition } from '../../../../src/core/recovery/recovery.ts'
import { clusterMap, nodeRecord } from '../../../support/state/cluster-maps.ts'

// An invalid data directory must be rejected with the reason, and left unchanged.

let data = ''
beforeEach(() => {
  data = mkdtempSync(join(tmpdir(), 'keymesh-recover-'))
})
afterEach(() => rmSync(data, { recursive: true }))

const refusal = (directory: string): Promise<unknown> =>
  recover(new Map([['data', directory]])).catch((error: Error) => `${error.name}: ${error.message}`)

test.each([
  ['nothing', () => join(data, 'none'), /there is no directory/],
  ['a file', () => join(data, 'file'), /there is no directory/],
  ['an empty directory', () => data, /is not the data directory of a node: it has no log/]
])('%s', async (_, directory, why) => {
  if (directory().endsWith('file')) writeFileSync(directory(), '')
  const before = readdirSync(data)
  expect(await refusal(directory())).toMatch(why)
  expect(await refusal(directory())).toMatch(/^InvalidOptions/)
  expect(readdirSync(data)).toEqual(before)
})

test('a log directory that is a symbolic link is rejected', async () => {
  mkdirSync(join(data, 'elsewhere'))
  symlinkSync(join(data, 'elsewhere'), join(data, 'log'))
  expect(await refusal(data)).toMatch(/log is a link or a mount point: copy all of/)
})

test('a failed recovery of empty directories leaves no files behind', async () => {
  for (const name of ['log', 'state']) mkdirSync(join(data, name))
  expect(await refusal(data)).toMatch(
    /cannot be recovered: the directory is not the data directory of a node/
  )
  expect(readdirSync(data)).toEqual(['log', 'state'])
})

const NOW = 1_000_000_000
const WHOLE: RecoveredPartition = {
  partition: 0,
  lost: undefined,
  differed: false,
  isOutdated: false,
  keys: 12,
  committed: 90,
  applied: 93,
  time: NOW - 60_000
}
const NONE = { keys: 0, committed: 0, applied: 0, time: 0 }
const EMPTY: RecoveredPartition = { ...WHOLE, ...NONE, partition: 1, lost: 'this disk has none' }

function report(...partitions: readonly RecoveredPartition[]): Report {
  const map = clusterMap([nodeRecord('n1')], [['n1'], ['n1']])
  const transactions = { committed: 2, aborted: 1, incomplete: 0 }
  return buildReport('/data', {
    before: 'old',
    map,
    partitions,
    transactions,
    disks: [],
    absent: []
  })
}

test('a complete directory needs no consent, and the report shows its age', () => {
  const whole = report(WHOLE)
  expect(needsConsent(whole)).toBe(false)
  const answer = recoveryResult({ ...whole, kept: '/data/before-recovery-1' }, false, NOW)
  expect(answer.exitCode).toBe(0)
  const text = String(answer.plain())
  expect(text).toMatch(/^ +0 +recovered +12 +90 +93 +60s$/m)
  expect(text).toContain('after the last log entry on this disk. That entry is 60s old')
  expect(text).toContain('were applied but may not have been committed: 3.')
  expect(text).toContain('2 committed, 1 aborted')
  expect(text).toContain('The old data is in /data/before-recovery-1')
})

test.each([
  ['empty', EMPTY, 'Empty, this disk has none: 1.'],
  ['outdated', { ...WHOLE, partition: 1, isOutdated: true }, 'writes may be missing: 1.'],
  ['differed', { ...WHOLE, partition: 1, differed: true }, 'values may be wrong: 1.']
])('a partition that is %s needs consent', (state, partition, line) => {
  const partial = report(WHOLE, partition)
  expect(needsConsent(partial)).toBe(true)
  expect(partial.partitions[1]).toMatchObject({ partition: 1, state })
  const refused = recoveryResult({ ...partial, recovered: false }, false, NOW)
  expect(refused.exitCode).toBe(1)
  expect(refused.plain()).toContain(line)
  expect(refused.plain()).toContain('--accept-data-loss')
  expect(recoveryResult(partial, true, NOW).exitCode).toBe(0)
})

test('the report warns about the old nodes and about a second recovery', () => {
  const text = recoveryResult(report(WHOLE), false, NOW).plain()
  expect(text).toContain('Stop all other nodes of the old cluster')
  expect(text).toContain('same revisions and fencing tokens')
})
