import { LruMap } from '../../../base/platform/lru-map.ts'
import {
  type Argv,
  type ByteString,
  decodeError,
  isErrorReply,
  type Reply
} from '../../../client/redis/reply.ts'
import { PIN_PREFIX, SCRIPT_PREFIX } from '../evaluation/catalog-cache.ts'
import type { OnReply } from './api.ts'
import type { Broadcast } from './broadcast.ts'

interface StoreDeps {
  readonly broadcast: Pick<Broadcast, 'announce'>
  /** Runs a command in the catalog's database. */
  run(argv: Argv, done: OnReply): void
}

export const UNPINNED_SCRIPTS_MAX = 2_000
/**
 * This many scripts are evicted at once. The nodes also clear their caches whenever this many have
 * been added, so that the scripts in use are fetched again, which marks them as recent.
 */
export const EVICTED_SCRIPTS = 500
/** A sorted set of the unpinned scripts, by their last use. `SCRIPT FLUSH` deletes it with them. */
const UNPINNED = `${SCRIPT_PREFIX}unpinned`

const UNSTORED_BYTES_MAX = 8 * 1024 * 1024
const ENTRY_BYTES = 256

/** Stores a source if one is given. Returns 1 if the caches must be cleared. */
const USE = `
  local unpinned, name, source = KEYS[1], KEYS[2], ARGV[1]
  local isNew = source and redis.call('set', name, source, 'nx')
  local lastUse = redis.call('zrange', unpinned, -1, -1, 'withscores')[2] or 0
  redis.call('zadd', unpinned, isNew and 'gt' or 'xx', lastUse + 1, name)
  local count = redis.call('zcard', unpinned)
  if count >= ${UNPINNED_SCRIPTS_MAX} then
    redis.call('del', unpack(redis.call('zrange', unpinned, 0, ${EVICTED_SCRIPTS - 1})))
    redis.call('zremrangebyrank', unpinned, 0, ${EVICTED_SCRIPTS - 1})
  end
  return isNew and count % ${EVICTED_SCRIPTS} == 0`

const PIN = `
  redis.call('set', KEYS[2], ARGV[1], 'nx')
  redis.call('zrem', KEYS[1], KEYS[2])`

/**
 * Reads and stores the catalog entries that calls ask for. As in Redis 7.4, the least recently used
 * sources of `EVAL` are evicted, because some programs send a new one with each call.
 */
export class CatalogStore {
  readonly #deps: StoreDeps
  /** The scripts whose use is being recorded. */
  readonly #recording = new Set<string>()
  /** A standby cannot store scripts, so each node remembers its own, as a Redis replica does. */
  readonly #unstored = new LruMap<string, ByteString>(
    UNSTORED_BYTES_MAX,
    (_, source) => ENTRY_BYTES + source.length
  )

  constructor(deps: StoreDeps) {
    this.#deps = deps
  }

  /** Reports the entry, null or an error. */
  read(name: string, done: OnReply): void {
    this.#deps.run(['get', name], (value) => {
      if (typeof value === 'string' && name.startsWith(SCRIPT_PREFIX)) this.#recordUse(name)
      done(value ?? this.#unstored.get(name) ?? null)
    })
  }

  /** The reply matters only if it is an error. */
  store(name: string, value: ByteString, done: OnReply): void {
    const { run, broadcast } = this.#deps
    const isPin = name.startsWith(PIN_PREFIX)
    if (!isPin && !name.startsWith(SCRIPT_PREFIX)) return run(['set', name, value, 'nx'], done)
    const script = isPin ? name.slice(PIN_PREFIX.length) : name
    run(scriptCall(isPin ? PIN : USE, script, value), (reply) => {
      if (reply === 1) broadcast.announce({ type: 'catalog-changed' })
      if (!isReadOnlyError(reply)) return done(reply)
      this.#unstored.set(script, value)
      done(null)
    })
  }

  forgetUnstored(): void {
    this.#unstored.clear()
  }

  /** No call waits for this. If it fails, the script is merely evicted sooner. */
  #recordUse(name: string): void {
    if (this.#recording.has(name)) return
    this.#recording.add(name)
    this.#deps.run(scriptCall(USE, name), () => this.#recording.delete(name))
  }
}

const isReadOnlyError = (reply: Reply): boolean =>
  isErrorReply(reply) && decodeError(reply.text).code === 'READONLY'

function scriptCall(script: string, name: string, ...args: Argv): Argv {
  return ['eval', script, '2', UNPINNED, name, ...args]
}
