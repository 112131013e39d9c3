import { mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { createNode } from '../../../src/node/index.ts'
import { checkOptions } from '../../../src/node/options.ts'

test('createNode cleans or rejects the data path as the command line does', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'keymesh-setting-text-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  const open = async (name: string): Promise<void> => {
    await using _node = await createNode({
      data: join(directory, name),
      listen: '127.0.0.1:0',
      http: 'off'
    })
  }
  await open('store\r')
  await expect(open('store"')).rejects.toThrow('a quote')
  expect(readdirSync(directory)).toEqual(['store'])
})

test('a cluster key may end with the newline of its file', () => {
  const { clusterKey } = checkOptions({ data: 'a', clusterKey: `${'ab'.repeat(32)}\n` })
  expect(clusterKey).toEqual(new Uint8Array(32).fill(0xab))
})

test.each(['partitions', 'slowMs'])('%s as a string is not reported as out of range', (name) => {
  expect(() => checkOptions({ data: 'a', [name]: '2' })).toThrow('not the string "2"')
})
