import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import type { Timers } from '../../../../../../src/base/platform/clock.ts'
import { TableLinks } from '../../../../../../src/core/storage/leveldb/verification/table-links.ts'

async function watch(freeBytesMin: number, subdirectory = '') {
  const root = fs.mkdtempSync(path.join(os.tmpdir(), 'keymesh-links-'))
  const directory = path.join(root, subdirectory)
  const links = new TableLinks({ directory, prefix: 'link-', freeBytesMin })
  onTestFinished(async () => {
    await links.stopWatching()
    fs.rmSync(root, { recursive: true })
  })
  await links.watch()
  const changed = new Promise<void>((resolve) => {
    links.onChange = resolve
  })
  return { links, changed, table: path.join(directory, '000007.ldb') }
}

test.each([
  [0, true],
  [Number.POSITIVE_INFINITY, false]
])('if %d bytes must stay free, a deleted table is kept: %s', async (freeBytesMin, isKept) => {
  const { links, changed, table } = await watch(freeBytesMin)
  fs.writeFileSync(table, 'rows')
  // The link must appear while this thread is blocked.
  const cell = new Int32Array(new SharedArrayBuffer(4))
  for (let i = 0; i < 20_000 && !fs.existsSync(links.pathOf(7)); i++) Atomics.wait(cell, 0, 0, 1)
  expect(fs.readFileSync(links.pathOf(7), 'utf8')).toBe('rows')
  fs.rmSync(table)
  await changed
  expect(fs.existsSync(links.pathOf(7))).toBe(isKept)
})

test('a directory that cannot be watched is polled', async () => {
  const { changed } = await watch(0, 'missing')
  await expect(changed).resolves.toBeUndefined()
})

test('the removal of a link is repeated until it succeeds', async () => {
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'keymesh-links-'))
  onTestFinished(() => fs.rmSync(directory, { recursive: true }))
  const retries: (() => void)[] = []
  const after: Timers['after'] = (_, run) => {
    retries.push(run)
    return () => {}
  }
  const timers = { after, soon: setImmediate, afterOutput: setImmediate, nextTurn: setImmediate }
  const links = new TableLinks({ directory, prefix: 'link-', freeBytesMin: 0 }, timers)
  // A directory cannot be unlinked.
  fs.mkdirSync(links.pathOf(7))
  links.remove(7)
  await expect.poll(() => retries).toHaveLength(1)
  fs.rmdirSync(links.pathOf(7))
  fs.writeFileSync(links.pathOf(7), '')
  retries.pop()?.()
  await expect.poll(() => fs.readdirSync(directory)).toEqual([])
})
