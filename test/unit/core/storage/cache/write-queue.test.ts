import { expect, test } from 'vitest'
import { DiskFault } from '../../../../../src/base/platform/disk.ts'
import { WriteQueue } from '../../../../../src/core/storage/cache/write-queue.ts'

type Done = (fault: DiskFault | undefined) => void

test('a write reports the fault of the next one, if that has stopped the node already', () => {
  const fault = new DiskFault('cannot append')
  let endFirst: Done | undefined
  const write = (_: unknown, done: Done): void => {
    if (endFirst === undefined) endFirst = done
    else done(fault)
  }
  const queue = new WriteQueue({ write, writeInBackground: () => expect.unreachable() })
  const results: unknown[] = []
  for (const name of ['first', 'second']) queue.write([], (found) => results.push([name, found]))
  endFirst?.(undefined)
  expect(results).toEqual([
    ['second', fault],
    ['first', fault]
  ])
})
