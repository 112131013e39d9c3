import fs from 'node:fs'
import { expect, test } from 'vitest'
import { seededRandom } from '../../../src/base/platform/random.ts'
import type { StateStore, StateWrite } from '../../../src/base/platform/state-store.ts'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import { OLD_STORES } from '../../../src/core/migration/stores/old-stores.ts'
import { openLevel } from '../../../src/core/storage/leveldb/database/open-level.ts'
import { openVerifiedLevel } from '../../../src/core/storage/leveldb/verification/verified-store.ts'
import { closeStore } from '../../../src/node/lifecycle.ts'
import { releasedBuild } from '../../support/processes/released.ts'
import { compact, fail, temporaryDirectory } from '../../support/storage/layouts.ts'
import { splitKeysIn } from '../../support/storage/split-keys-in.ts'

const released = releasedBuild(2)
const KEYS = Array.from({ length: 3_000 }, (_, i) => `key ${1_000 + i}`)
const random = seededRandom('split keys')
const isKept = (key: string): boolean => key.endsWith('0')

async function openReleased(directory: string): ReturnType<typeof openVerifiedLevel> {
  const module = await import(released?.module('storage/checksums/verified-store.js') ?? '')
  return await module.openVerifiedLevel(directory, { inheritBytesMin: 0 })
}

async function write(store: StateStore, batch: readonly StateWrite[]): Promise<void> {
  expect(await new Promise((done) => store.write(batch, done))).toBeUndefined()
}

/** Lets the released version rewrite all keys and delete most of them, while a view is open. */
async function splitKeysWithReleased(directory: string): Promise<void> {
  const store = await openReleased(directory)
  store.verification.confirm(fail)
  const view = store.view()
  for (let round = 0; round < 4; round++) {
    const versionOf = (key: string) =>
      round < 3 ? random.bytes(1_000) : isKept(key) ? utf8(key) : undefined
    await write(
      store,
      KEYS.map((key) => ({ key: utf8(key), value: versionOf(key) }))
    )
    await compact(store, 'a', 'z')
  }
  view.release()
  await closeStore(store)
  expect(splitKeysIn(directory).length).toBeGreaterThan(1)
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

test.skipIf(released === undefined)('split keys are repaired after each update', async () => {
  const directory = temporaryDirectory()
  for (let update = 0; update < 2; update++) {
    await splitKeysWithReleased(directory)
    expect(await wrongKeysAfterCompactions(await openLevel(copyOf(directory)))).not.toEqual([])

    const store = await openVerifiedLevel(directory, { migration: OLD_STORES, inheritBytesMin: 0 })
    expect([store.verification.isInherited, splitKeysIn(directory)]).toEqual([false, []])
    store.verification.confirm(fail)
    await closeStore(store)
    expect(
      await wrongKeysAfterCompactions(
        await openVerifiedLevel(copyOf(directory), { migration: OLD_STORES })
      )
    ).toEqual([])

    // The released version verifies the checksums of the new tables from its second start on.
    const rolledBack = copyOf(directory)
    const first = await openReleased(rolledBack)
    first.verification.confirm(fail)
    await closeStore(first)
    const second = await openReleased(rolledBack)
    expect(second.verification.isInherited).toBe(true)
    expect(await wrongKeysAfterCompactions(second)).toEqual([])
  }
})
