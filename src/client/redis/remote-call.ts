import { type Coroutine, sleep } from '../../base/platform/coroutine.ts'
import { Malformed } from '../../base/protocol/bytes.ts'
import { failure, type OrFailure } from '../../base/protocol/errors.ts'
import type { GroupId } from '../../base/protocol/ids.ts'
import type { Confirmation } from '../../base/protocol/reads/read.ts'
import { request } from '../operations/requests.ts'
import { backOff } from '../routing/calls/retry.ts'
import type { CallOf, CallOutcome, RequestOptions } from '../routing/calls/types.ts'
import type { RequestRouter } from '../routing/request-router.ts'
import { toBytes } from './byte-string.ts'
import { newCall } from './call.ts'
import { KeyLayout, type RedisKey } from './key-layout.ts'
import { decodeOutcomes, encodeProgram, encodeQuery, type Program } from './messages.ts'
import { type Argv, isArrayReply, type Reply } from './reply.ts'
import { DEFAULT_SETTINGS, readSettings, updateSettings, withPlacement } from './settings.ts'

/** Data commands that use only `key`. Their total size must not exceed 8 MiB. */
export interface KeyCommands extends RedisKey {
  readonly commands: readonly Argv[]
  readonly isWrite: boolean
}

export type Fallible<T> = OrFailure<{ readonly value: T }>

type Router = Pick<RequestRouter, 'call' | 'clock' | 'timers' | 'random' | 'view'>

const HELD = failure('contention', 'transactions kept the key locked until the timeout')
export const TOO_LARGE = failure('invalid_argument', 'the value is too large for one reply')

/**
 * Sends Redis commands from the client library or the HTTP API to the key's leader, which runs them
 * atomically and exactly once. These writes raise no keyspace events.
 */
export class RemoteRedis {
  readonly #router: Router
  #layout: KeyLayout | undefined

  constructor(router: Router) {
    this.#router = router
  }

  /** Returns one reply per command. If the whole call is refused, each is the same error. */
  *call(keyCommands: KeyCommands, options: RequestOptions): Coroutine<Fallible<readonly Reply[]>> {
    const router = this.#router
    const { database, key, commands, isWrite } = keyCommands
    const { clock, timers, random } = router
    const deadline = clock.monotonic() + options.timeoutMs
    const remaining = () => ({ ...options, timeoutMs: Math.max(1, deadline - clock.monotonic()) })
    if (this.#layout === undefined || this.#layout.isUnset(database)) {
      const read = yield* isWrite
        ? updateSettings(router, options, (all) => withPlacement(all, database, 'single'))
        : readSettings(router, options)
      if (!read.ok) return read
      const partitions = router.view?.map.settings.partitions ?? 1
      this.#layout = new KeyLayout(read.settings.placements, partitions)
    }
    const settings = { ...DEFAULT_SETTINGS, placements: this.#layout.placements }
    const program = { settings, runs: [[{ ...newCall(database, commands, ''), watched: [] }]] }
    const operation = programOperation(this.#layout.groupOf(database, key), program, !isWrite)
    for (let retries = 0; ; retries++) {
      const sent = yield* request<'evaluate' | 'evaluate-write'>(router, operation, remaining())
      const answer = decodeAnswer(sent, decodeOutcomes)
      if (!answer.ok) return answer
      const outcome = answer.value[0]?.[0]
      if (outcome?.type === 'completed') {
        const { reply } = outcome
        return { ok: true, value: isArrayReply(reply) ? reply : commands.map(() => reply) }
      }
      if (outcome?.type !== 'held') return { ok: false, failure: TOO_LARGE }
      // The key is blocked by a transaction or an uncommitted expiry. Read it before retrying,
      // because a strong read commits the expiry.
      const get = { kind: 'get', key: toBytes(outcome.storedKey), consistency: 'strong' } as const
      const read = yield* request<'get'>(router, get, remaining())
      if (!read.ok) return read
      const waitMs = backOff(retries, random)
      if (clock.monotonic() + 2 * waitMs >= deadline) return { ok: false, failure: HELD }
      yield* sleep(timers, waitMs)
    }
  }
}

export function programOperation(
  group: GroupId,
  program: Program,
  isReadOnly: boolean,
  confirmation?: Confirmation
): CallOf<'evaluate' | 'evaluate-write'> {
  if (isReadOnly)
    return { kind: 'evaluate', group, body: encodeQuery({ type: 'read', program, confirmation }) }
  const operation = { type: 'evaluate', program: encodeProgram(program) } as const
  return { kind: 'evaluate-write', group, operation }
}

export function decodeAnswer<T>(
  outcome: CallOutcome<'evaluate' | 'evaluate-write' | 'await-keys'>,
  decode: (body: Uint8Array) => T
): Fallible<T> {
  if (!outcome.ok) return outcome
  try {
    return { ok: true, value: decode(outcome.body) }
  } catch (error) {
    return malformedAnswer(error)
  }
}

/** Any error other than Malformed is a bug, and is thrown again. */
export function malformedAnswer(error: unknown): Fallible<never> {
  if (!(error instanceof Malformed)) throw error
  const message = `the leader sent a malformed reply: ${error.message}`
  return { ok: false, failure: failure('unknown_outcome', message, 'unknown') }
}
