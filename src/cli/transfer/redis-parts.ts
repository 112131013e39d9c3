import { suspend } from '../../base/platform/coroutine.ts'
import { type Corrected, clusterTimeOf } from '../../base/protocol/history/dates.ts'
import type { ScanEntry } from '../../base/protocol/reads/scan.ts'
import { runOperation } from '../../client/calls/promises.ts'
import { replyBytes } from '../../client/redis/codec.ts'
import type { RedisKey } from '../../client/redis/key-layout.ts'
import { type RemoteRedis, TOO_LARGE } from '../../client/redis/remote-call.ts'
import { FIRST_CURSOR, readValue } from '../../client/redis/value-reader.ts'
import type { RedisEntry } from '../../client/redis/value-types.ts'
import { type DetachedValue, readDetached } from '../../interfaces/redis/engine/detached-value.ts'
import type { View } from '../../layers/moments/consistent-read.ts'
import { pagesOf } from '../../layers/moments/contents.ts'
import { PageSpool } from './page-spool.ts'

/** A part is one line of an export, which an import must be able to hold. */
const PART_BYTES_MAX = 8 * 1024 * 1024

interface Reader {
  readonly view: View
  readonly map: Corrected | undefined
  /** Called for a stream with consumer groups, which its parts lack. */
  readonly onGroups: () => void
}

/** Like `RedisDatabase.pages`, but decodes the value here, from its rows at the view's moment. */
export async function* redisParts(
  { view, map, onGroups }: Reader,
  entry: ScanEntry,
  key: RedisKey,
  signal: AbortSignal
): AsyncGenerator<RedisEntry> {
  await using spool = new PageSpool()
  if (view.type === 'cut')
    for await (const pages of pagesOf(view.reader, entry, signal)) await spool.add(pages)
  const value: DetachedValue = {
    head: { bytes: entry.value, expiresAtMs: entry.expiresAt, isEncoded: true },
    nowMs: view.type === 'cut' ? view.time : clusterTimeOf(map, Date.now()),
    page: (number) => spool.get(number)
  }
  // For any other type, the reply is an error.
  const [groups] = readDetached(value, [['xinfo', 'groups', key.key]])
  if (Array.isArray(groups) && groups.length > 0) onGroups()
  const engine = engineOf(value)
  for (let cursor: string | undefined = FIRST_CURSOR; cursor !== undefined;) {
    const request: RedisKey & { cursor: string } = { ...key, cursor }
    const { value: part } = await runOperation(readValue(engine, request, { timeoutMs: 0 }), signal)
    if (part !== undefined) yield part.entry
    cursor = part?.cursor
  }
}

/** Refuses a large reply as a node does, so that `readValue` asks for fewer elements. */
function engineOf(value: DetachedValue): Pick<RemoteRedis, 'call'> {
  return {
    call: ({ commands }) =>
      suspend((done) => {
        const replies = readDetached(value, commands)
        const fits = replyBytes(replies) <= PART_BYTES_MAX
        done(fits ? { ok: true, value: replies } : { ok: false, failure: TOO_LARGE })
      })
  }
}
