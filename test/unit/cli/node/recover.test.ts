import { mkdirSync, mkdtempSync, readdirSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, test } from 'vitest'
import { recover } from '../../../../src/cli/node/recover.ts'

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
  expect(await refusal(data)).toMatch(/log is a link or another file system: copy all of/)
})

test('a failed recovery of empty directories leaves no files behind', async () => {
  for (const name of ['log', 'state']) mkdirSync(join(data, name))
  expect(await refusal(data)).toMatch(
    /cannot be recovered: the directory is not the data directory of a node/
  )
  expect(readdirSync(data)).toEqual(['log', 'state'])
})
