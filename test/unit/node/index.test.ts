import { expect, test } from 'vitest'
import * as keymeshNode from '../../../src/node/index.ts'

test('keymesh/node exports only createNode', () => {
  expect(Object.keys(keymeshNode)).toEqual(['createNode'])
})

test('invalid options reject with an error named InvalidOptions', async () => {
  const started = keymeshNode.createNode({ data: 'unused', partitions: 3 })
  await expect(started).rejects.toMatchObject({
    name: 'InvalidOptions',
    message: expect.stringContaining('partitions')
  })
})
