import fs from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import type { StateStore, StateWrite } from '../../../src/base/platform/state-store.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { OLD_STORES } from '../../../src/core/migration/stores/old-stores.ts'
import { openLevel } from '../../../src/core/storage/leveldb/database/open-level.ts'
import { openVerifiedLevel } from '../../../src/core/storage/leveldb/verification/verified-store.ts'
import { closeStore } from '../../../src/node/lifecycle.ts'
import { compact, fail, temporaryDirectory } from '../../support/storage/layouts.ts'
import { splitKeysIn } from '../../support/storage/split-keys-in.ts'
import { fixtureOf, unpack } from './fixtures.ts'

// The store of the fixture has rewritten all keys, and deleted most of them, while a view was open.

const KEYS = Array.from({ length: 3_000 }, (_, i) => `key ${1_000 + i}`)
const isKept = (key: string): boolean => key.endsWith('0')

async function write(store: StateStore, batch: readonly StateWrite[]): Promise<void> {
  expect(await new Promise((done) => store.write(batch, done))).toBeUndefined()
}

/** Compacts every other table alone, and returns the keys that then lack their last write. */
async function wrongKeysAfterCompactions(store: StateStore): Promise<string[]> {
  for (const key of KEYS.filter((_, i) => i % 1_400 === 100)) {
    await write(store, [{ key: utf8(`${key}+`), value: utf8('') }])
    await compact(store, `${key}+`, `${key}+`)
  }
  const wrong = KEYS.filter(
    (key) => store.get(utf8(key))?.join() !== (isKept(key) ? utf8(key).join() : undefined)
  )
  await closeStore(store)
  return wrong
}

function copyOf(directory: string): string {
  const copy = temporaryDirectory()
  fs.cpSync(directory, copy, { recursive: true })
  return copy
}

test('the keys that version 2 has split are repaired', async () => {
  const root = temporaryDirectory()
  unpack(fixtureOf(2, 'split-keys.tar.zst'), root)
  const directory = join(root, 'state')
  expect(await wrongKeysAfterCompactions(await openLevel(copyOf(directory)))).not.toEqual([])

  const store = await openVerifiedLevel(directory, { migration: OLD_STORES, inheritBytesMin: 0 })
  expect([store.verification.isInherited, splitKeysIn(directory)]).toEqual([false, []])
  store.verification.confirm(fail)
  await closeStore(store)
  const repaired = await openVerifiedLevel(directory, { migration: OLD_STORES })
  expect(await wrongKeysAfterCompactions(repaired)).toEqual([])
})
