import { expect, test } from 'vitest'
import { utf8, utf8Text } from '../../../../../src/base/protocol/bytes.ts'
import { KeySample } from '../../../../../src/core/server/recording/key-sample.ts'

test.each([120_000, 600_000])('a sample finds the busy keys of %i requests', (requests) => {
  const sample = new KeySample()
  for (let i = 0; i < requests; i++) {
    if (sample.isDue())
      sample.add([utf8(['a', 'a', 'b'][i % 4] ?? `${i}`)], (60_000 * i) / requests)
  }
  const shares = sample
    .busiest(60_000)
    .map(({ key, perMinute }) => [utf8Text(key), perMinute / requests])
  expect(shares).toEqual([
    ['a', expect.closeTo(0.5, 1)],
    ['b', expect.closeTo(0.25, 1)]
  ])
  expect(sample.busiest(120_000)).toEqual([])
})
