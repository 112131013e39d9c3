import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { type StateStore, ViewExpired } from '../../../../../../src/base/platform/state-store.ts'
import { utf8 } from '../../../../../../src/base/protocol/bytes.ts'
import { isOldValuesDirectory } from '../../../../../../src/core/storage/leveldb/database/old-values.ts'
import { openLevel } from '../../../../../../src/core/storage/leveldb/database/open-level.ts'

const key = utf8('key')

const put = (store: StateStore, value: string): Promise<unknown> =>
  new Promise((resolve) => store.write([{ key, value: utf8(value) }], resolve))

async function open() {
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'keymesh-prefetch-'))
  const store = await openLevel(directory)
  onTestFinished(async () => {
    await new Promise<void>((resolve) => store.close(resolve))
    fs.rmSync(directory, { recursive: true })
  })
  await put(store, 'old')
  return { store, directory }
}

test('a batch does not wait for the prefetches that are queued', async () => {
  const { store } = await open()
  const prefetch = () => new Promise((resolve) => store.prefetch(key, resolve))
  const prefetches = Array.from({ length: 500 }, prefetch)
  await put(store, 'new')
  const values = await Promise.all(prefetches)
  expect([values[0], values.at(-1)]).toEqual([utf8('old'), utf8('new')])
})

test('a brief view that waits between its pages expires, and keeps no old values', async () => {
  const { store, directory } = await open()
  const range = { gte: utf8('a'), lt: utf8('z'), isBrief: true }
  const view = store.view(range)
  const page = () => new Promise((resolve) => view.page(range, 1, resolve))
  expect(await page()).toBeUndefined()
  await put(store, 'new')
  expect(fs.readdirSync(directory).filter(isOldValuesDirectory)).toEqual([])
  expect(await page()).toBeInstanceOf(ViewExpired)
})
