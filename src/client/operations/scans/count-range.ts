import type { Cancel } from '../../../base/platform/clock.ts'
import type { Coroutine } from '../../../base/platform/coroutine.ts'
import type { OrFailure } from '../../../base/protocol/errors.ts'
import { startOperation } from '../requests.ts'
import { type ScanContext, type ScanQuery, ScanStream, type StreamOptions } from './scan.ts'

export type CountOutcome = OrFailure<{ readonly count: number }>

/** Counts the keys that a scan finds. `done` is called once, also after cancellation. */
export function countRange(
  context: ScanContext,
  range: Pick<ScanQuery, 'groups' | 'span' | 'consistency'>,
  options: StreamOptions,
  done: (outcome: CountOutcome) => void
): Cancel {
  const hints = { keysOnly: true, areKeysEnough: true, isCountEnough: true }
  const query = { ...range, ...hints, reverse: false, limit: undefined }
  return startOperation(countEntries(new ScanStream(context, query, options)), done)
}

function* countEntries(stream: ScanStream): Coroutine<CountOutcome> {
  for (let count = 0; ;) {
    const batch = yield* stream.read()
    if (!batch.ok) return batch
    if (batch.entries.length === 0) return { ok: true, count: count + stream.omitted }
    count += batch.entries.length
  }
}
