import { NO_BYTES, utf8Text } from '../../base/protocol/bytes.ts'
import { JOB_KEYS } from '../../base/protocol/queue/jobs.ts'
import type { Entry } from '../../client/api/key-api.ts'
import { checkNames } from '../../client/calls/arguments.ts'
import type { DeadLetter, DeadLetterOptions, PendingJob } from './api.ts'
import { checkId } from './names.ts'
import { countIn, hasOpenAttempt, jobKey, type Store } from './store.ts'

/** The details of several jobs are read at once, so that a job costs no round trip of its own. */
const BATCH_JOBS = 16
const BATCH_BYTES = 256 * 1024

type Get = (kind: keyof typeof JOB_KEYS) => Promise<Entry<Uint8Array> | undefined>
type Details<Job> = Promise<Omit<Job, 'id' | 'value'>>

const textOf = (entry: Entry<Uint8Array> | undefined): string =>
  utf8Text(entry?.value ?? NO_BYTES) ?? ''

export async function deadLetterDetails(get: Get): Details<DeadLetter<unknown>> {
  const [error, stack] = await Promise.all([get('error'), get('stack')])
  const hasStack = stack !== undefined && stack.revision >= (error?.revision ?? 0)
  return { error: textOf(error), ...(hasStack && { stack: textOf(stack) }) }
}

export async function pendingJobDetails(get: Get): Details<PendingJob<unknown>> {
  const [delay, tries, error] = await Promise.all([get('delay'), get('tries'), get('error')])
  const history = { attempts: countIn(tries), ...(textOf(error) && { error: textOf(error) }) }
  if (delay === undefined)
    return { state: hasOpenAttempt(tries, error) ? 'running' : 'waiting', ...history }
  if (delay.value.length > 0) return { state: 'blocked', ...history }
  return { state: 'delayed', dueIn: delay.expiresIn ?? 0, ...history }
}

export async function* listJobs<T, V, D>(
  { raw, values }: Store<T, V>,
  kind: 'pending' | 'dead',
  detailsOf: (get: Get) => Promise<D>,
  options: DeadLetterOptions
): AsyncIterableIterator<D & { readonly id: string; readonly value: T }> {
  checkNames(options, ['signal', 'timeout', 'after'])
  const { after, ...call } = options
  const start = after === undefined ? '' : `${checkId(after)}\0`
  const describe = async ({ key, keyBytes, value, revision }: Entry<Uint8Array>) => {
    const details = await detailsOf((detail) => raw.getEntry(jobKey(detail, keyBytes), call))
    const decoded = values.decoderFor(keyBytes).lazyEntry({ value, revision })
    return {
      id: key,
      ...details,
      get value(): T {
        return decoded.value
      }
    }
  }
  const batch: Entry<Uint8Array>[] = []
  let bytes = 0
  for await (const entry of raw.namespace(JOB_KEYS[kind]).scan({ ...call, start })) {
    bytes += entry.value.length
    if (batch.push(entry) < BATCH_JOBS && bytes < BATCH_BYTES) continue
    yield* await Promise.all(batch.splice(0).map(describe))
    bytes = 0
  }
  yield* await Promise.all(batch.map(describe))
}
