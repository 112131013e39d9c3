import { expect, test } from 'vitest'
import { chooseTags } from '../../../../../src/base/protocol/access/table-shards.ts'
import { utf8 } from '../../../../../src/base/protocol/bytes.ts'
import { causeOfKey, mainCauseOf } from '../../../../../src/base/protocol/inspection/causes.ts'
import { homePrefix, spreadPrefix } from '../../../../../src/client/redis/key-layout.ts'
import { RequestRecords } from '../../../../../src/core/server/recording/requests.ts'

test.each([
  ['plain', 'key', 'plain'],
  ['a{}b{c}', 'key', 'a{}b{c}'],
  ['orders/{shop.7}/1', 'tag', 'shop.7'],
  [`${homePrefix(3)}cart`, 'redis-database', '3'],
  [`${spreadPrefix(3)}{cart}1`, 'tag', 'cart'],
  ['app/queue/{mail}/1', 'queue', 'mail'],
  [`tables/r/users/{${chooseTags('users', 8)[5]}}{x}`, 'table', 'users']
])('the key %s belongs to the %s %s', (key, kind, name) => {
  expect(causeOfKey(key)).toEqual({ kind, name })
})

test.each([
  [7, { kind: 'tag', name: 'hot' }],
  [1, undefined]
])('a tag with %i tenths of the work has the cause %o for ten minutes', (tenths, cause) => {
  const records = new RequestRecords(() => 1)
  for (let i = 0; i < 300; i++)
    records.addSample([utf8(i % 10 < tenths ? `{hot}${i}` : `${i}`)], 1, 1_000 * i)
  const workAt = (minute: number) => [...records.work.recent(60_000 * minute).values()]
  expect(workAt(9).map(mainCauseOf)).toEqual([cause])
  expect([9, 13, 14].map((minute) => workAt(minute)[0]?.amount)).toEqual([300, 60, undefined])
})
