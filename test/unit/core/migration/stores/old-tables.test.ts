import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { ClassicLevel } from 'classic-level'
import { expect, onTestFinished, test } from 'vitest'
import { usedBytes } from '../../../../../cluster/disk-usage.ts'
import { seededRandom } from '../../../../../src/base/platform/random.ts'
import { utf8, utf8Text } from '../../../../../src/base/protocol/bytes.ts'
import { OLD_STORES } from '../../../../../src/core/migration/stores/old-stores.ts'
import { openSafeLevel } from '../../../../../src/core/storage/leveldb/repair/safe-level.ts'
import { closeStore } from '../../../../../src/node/lifecycle.ts'

test('a compaction drops the deleted rows that a snapshot kept in the deepest level', async () => {
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'keymesh-old-tables-'))
  onTestFinished(() => fs.rmSync(directory, { recursive: true }))
  const level = new ClassicLevel<string, Uint8Array>(directory, { valueEncoding: 'view' })
  await level.open()
  level.snapshot()
  await level.put('a', utf8('old'))
  const value = seededRandom('old tables').bytes(500_000)
  for (let i = 10; i < 30; i++) {
    await level.put(`k${i}`, value)
    await level.del(`k${i}`)
  }
  await level.compactRange('a', 'z')
  await level.close()
  expect(usedBytes(directory)).toBeGreaterThan(10_000_000)

  const store = await openSafeLevel(directory, { migration: OLD_STORES })
  // The compaction writes `a` again, and must not undo the write that precedes it.
  const faults = await Promise.all([
    new Promise((done) => store.write([{ key: utf8('a'), value: utf8('new') }], done)),
    new Promise((done) => store.compact(utf8('a'), utf8('z'), done))
  ])
  expect(faults).toEqual([undefined, undefined])
  expect([utf8Text(store.get(utf8('a')) ?? utf8('')), store.get(utf8('k10'))]).toEqual([
    'new',
    undefined
  ])
  await closeStore(store)
  expect(usedBytes(directory)).toBeLessThan(100_000)
})
