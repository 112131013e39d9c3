import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { isWithin } from '../../../../../src/base/protocol/reads/watch.ts'
import { ExpiredRuns } from '../../../../../src/core/state/keys/expired-runs.ts'

const key = (...bytes: number[]): Uint8Array => Uint8Array.from(bytes)
const anyKey = fc.uint8Array({ minLength: 1, maxLength: 2, max: 3 })
const anySpan = fc.record({ start: anyKey, end: fc.option(anyKey, { nil: undefined }) })

test('a scan skips adjacent runs at once, in both directions', () => {
  const runs = new ExpiredRuns()
  runs.beginRead()({ start: key(1), end: key(3) })
  runs.beginRead()({ start: key(3), end: key(5) })
  expect(runs.rest({ start: key(2), end: undefined }, false)).toEqual({ start: key(5) })
  expect(runs.rest({ start: key(0), end: key(5) }, true)).toEqual({ start: key(0), end: key(1) })
  expect(runs.rest({ start: key(1), end: key(5) }, false)).toBeUndefined()
})

test('no scan skips a key that was written during or after the read of a run', async () => {
  const anyRead = fc.record({ run: anySpan, during: fc.array(anyKey), after: fc.array(anyKey) })
  await fc.assert(
    fc.property(fc.array(anyRead), anySpan, fc.boolean(), (reads, span, reverse) => {
      const runs = new ExpiredRuns()
      let live: Uint8Array[] = []
      for (const { run, during, after } of reads) {
        const end = runs.beginRead()
        for (const one of during) runs.onWrite(one)
        end(run)
        for (const one of after) runs.onWrite(one)
        live = [...live.filter((one) => !isWithin(one, run)), ...during, ...after]
      }
      const rest = runs.rest(span, reverse)
      const skipped = live.filter((one) => isWithin(one, span) && !(rest && isWithin(one, rest)))
      expect(skipped).toEqual([])
    })
  )
})
