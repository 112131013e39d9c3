import { MANY_KEY_BYTES_MAX, MANY_READ_BYTES_MAX } from '../../base/protocol/reads/get-many.ts'
import type { ReadRecord } from '../../base/protocol/reads/read.ts'
import type { CallOptions, Entry, Key } from '../../client/api/key-api.ts'
import type { ClientInternals } from '../../client/calls/internals.ts'
import { toPromise } from '../../client/calls/promises.ts'
import { clusterMapOf } from '../../client/keys/scan.ts'
import { logOfKey } from '../../client/operations/transactions/read-keys.ts'
import type { OnOutcome } from '../../client/routing/calls/types.ts'

const REQUEST_KEYS_MAX = 256
/** It bounds the memory of a round, because a reply has at most 2 MiB. */
const ROUND_REQUESTS = 16
const SIZE_FACTOR = 4

type Client = ClientInternals<Uint8Array>

interface Read {
  readonly key: Uint8Array
  isDone: boolean
  record?: ReadRecord | undefined
}

/**
 * Reads keys with few requests, and yields their entries in order. Unlike `getMany`, it is no
 * snapshot, and so reads no key twice and has no limit of size.
 *
 * A leader declines a request whose values are too large, or in which a transaction holds a key.
 * The requests then get smaller, down to single keys, which it always serves.
 */
export async function* readEntries(
  client: Client,
  keys: readonly Key[],
  options: CallOptions
): AsyncGenerator<(Entry<Uint8Array> | undefined)[]> {
  const { namespace } = client
  const reads = keys.map((key): Read => ({ key: namespace.fullKey(key), isDone: false }))
  const longest = Math.max(...reads.map(({ key }) => key.length))
  const sizeMax = Math.min(REQUEST_KEYS_MAX, Math.floor(MANY_KEY_BYTES_MAX / longest))
  for (let size = sizeMax; reads.length > 0;) {
    client.checkOpen()
    const round = reads.slice(0, size * ROUND_REQUESTS).filter(({ isDone }) => !isDone)
    const requests = divide(client, round, size)
    await Promise.all(requests.map((request) => send(client, request, options)))
    const declined = requests.find(([first]) => !first?.isDone)
    const largest = Math.max(...round.map(({ record }) => record?.value.length ?? 0))
    if (declined !== undefined) size = Math.ceil(declined.length / SIZE_FACTOR)
    else if (largest * size * SIZE_FACTOR < MANY_READ_BYTES_MAX)
      size = Math.min(sizeMax, size * SIZE_FACTOR)
    const open = reads.findIndex(({ isDone }) => !isDone)
    const done = reads.splice(0, open < 0 ? reads.length : open)
    if (done.length > 0)
      yield done.map(({ key, record }) => namespace.decoderForStored(key).entry(record))
  }
}

/** The keys of a request must be in one Raft log. */
function divide({ context }: Client, reads: readonly Read[], size: number): Read[][] {
  const map = clusterMapOf(context)
  const byLog = Map.groupBy(reads, ({ key }) => logOfKey(map, key))
  const requests: Read[][] = []
  for (const own of byLog.values()) while (own.length > 0) requests.push(own.splice(0, size))
  return requests
}

async function send(client: Client, reads: readonly Read[], options: CallOptions): Promise<void> {
  const { signal, timeout: timeoutMs = client.timeoutMs } = options
  const keys = reads.map(({ key }) => key)
  const operation =
    keys.length > 1
      ? ({ kind: 'get-many', keys } as const)
      : ({ kind: 'get', key: keys[0] as Uint8Array, consistency: 'strong' } as const)
  const outcome = await toPromise(signal, (done: OnOutcome<'get' | 'get-many'>) =>
    client.context.call<'get' | 'get-many'>(operation, { timeoutMs, queues: true }, done)
  )
  const results = outcome.kind === 'get' ? [outcome] : outcome.reads
  for (const [i, { record }] of results.entries())
    Object.assign(reads[i] as Read, { record, isDone: true })
}
