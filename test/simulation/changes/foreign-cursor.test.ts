import { expect, test } from 'vitest'
import { cursorOf } from '../../support/backup/snapshot-fixture.ts'
import { errorOf } from '../../support/simulation/program.ts'
import { nextOf, withHistory } from './fixture.ts'

/** The same cursor, as a cluster with another id would have written it. */
const foreign = (cursor: string): string => cursor.replace(/-\w+-/, '-00000000-')

async function typesUntilSynced(items: AsyncIterable<{ readonly type: string }>) {
  const types: string[] = []
  for await (const { type } of items) if (types.push(type) && type === 'synced') break
  return types
}

test('with initial, the cursor of another cluster makes a feed and a watch start over', () =>
  withHistory('foreign-initial', async ({ clients: [kv] }) => {
    await kv.put('sale/1', 5)
    const feed = kv.changes({ from: foreign(await cursorOf(kv)), initial: true })
    expect(await typesUntilSynced(feed)).toEqual(['reset', 'changes', 'synced'])
    const { cursor } = await nextOf(kv.watch({ prefix: '' }))
    const watch = kv.watch({ prefix: '', from: foreign(cursor), initial: true })
    expect(await typesUntilSynced(watch)).toEqual(['reset', 'put', 'synced'])
  }))

test('without initial, a feed refuses the cursor of another cluster', () =>
  withHistory('foreign-refused', async ({ clients: [kv] }) => {
    const feed = kv.changes({ from: foreign(await cursorOf(kv)) })
    expect(await errorOf(feed.next())).toMatchObject({
      code: 'invalid_argument',
      message: expect.stringContaining('another cluster')
    })
  }))
