import { expect, test } from 'vitest'
import { utf8 } from '../../../src/base/protocol/bytes.ts'
import type { Page } from '../../../src/client/api/api.ts'
import { formatScanCursor } from '../../../src/client/keys/scan-cursor.ts'
import { errorOf, ONE_NODE, runProgram } from '../../support/simulation/program.ts'

const keysOf = ({ entries }: Page<unknown>): string[] => entries.map(({ key }) => key)

test.each([false, true])('cursors lead to the end and back: reverse %s', async (reverse) => {
  await runProgram('pages', ONE_NODE, async ({ clients: [root] }) => {
    const kv = root.namespace('app/')
    const keys = ['', 'b'.repeat(4_092), 'c', 'c\0', 'd?&', '\udaff']
    await root.batch(
      ['ap', 'b', ...keys.map((key) => `app/${key}`)].map((put) => ({ put, value: 1 }))
    )
    const ordered = reverse ? keys.toReversed() : keys
    const expected = [0, 2, 4].map((i) => ordered.slice(i, i + 2))
    const read = (cursor: string | null) => kv.scanPage({ limit: 2, reverse, cursor })
    let page = await read(null)
    expect(page.previous).toBeUndefined()
    const seen = [keysOf(page)]
    for (const way of ['next', 'previous'] as const) {
      for (let cursor = page[way]; cursor !== undefined; cursor = page[way]) {
        expect(cursor).toMatch(/^[\w-]+$/)
        page = await read(cursor)
        seen.push(keysOf(page))
      }
    }
    expect(seen).toEqual([...expected, expected[1], expected[0]])
  })
})

test('a cursor skips no new key, and cannot widen the range', async () => {
  await runProgram('bounds', ONE_NODE, async ({ clients: [kv] }) => {
    await kv.batch(['a', 'p/1', 'p/3', 'z'].map((put) => ({ put, value: 1 })))
    const { next } = await kv.scanPage({ prefix: 'p/', limit: 1 })
    await kv.put('p/2', 1)
    expect(keysOf(await kv.scanPage({ prefix: 'p/', cursor: next }))).toEqual(['p/2', 'p/3'])
    const at = (bound: string, reverse: boolean) =>
      formatScanCursor({ bound: utf8(bound), reverse })
    const outside = [at('a', false), at('zz', true), at(`p/${'x'.repeat(5_000)}`, false)]
    for (const cursor of [...outside, '!', 'AQ', 'AgBh', 5 as never]) {
      const refused = kv.scanPage({ prefix: 'p/', cursor })
      expect(await errorOf(refused)).toMatchObject({ code: 'invalid_argument' })
    }
  })
})
