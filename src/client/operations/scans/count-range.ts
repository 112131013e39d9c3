import type { Cancel } from '../../../base/platform/clock.ts'
import { type Failure, failure } from '../../../base/protocol/errors.ts'
import {
  type ScanBatch,
  type ScanContext,
  type ScanQuery,
  ScanStream,
  type StreamOptions
} from './scan.ts'

export type CountOutcome =
  { readonly ok: true; readonly count: number } | { readonly ok: false; readonly failure: Failure }

/** Counts the keys that a scan finds. `done` is called once, also after cancellation. */
export function countRange(
  context: ScanContext,
  range: Pick<ScanQuery, 'groups' | 'span' | 'consistency'>,
  options: StreamOptions,
  done: (outcome: CountOutcome) => void
): Cancel {
  const query = { ...range, reverse: false, keysOnly: true, limit: undefined }
  const stream = new ScanStream(context, query, options)
  let count = 0
  let isDone = false
  const end = (outcome: CountOutcome): void => {
    if (isDone) return
    isDone = true
    stream.stop()
    done(outcome)
  }
  const onBatch = (batch: ScanBatch): void => {
    if (!batch.ok) end(batch)
    else if (batch.entries.length === 0) end({ ok: true, count })
    else {
      count += batch.entries.length
      stream.next(onBatch)
    }
  }
  stream.next(onBatch)
  return () => end({ ok: false, failure: failure('timeout', 'the call was cancelled') })
}
