import { KEY_BYTES_MAX, LARGE_WRITE_BYTES, VALUE_BYTES_MAX } from '../../../base/protocol/limits.ts'
import { toByteString, toBytes } from '../../../client/redis/byte-string.ts'
import { type Call, completed, type Lookups } from '../../../client/redis/call.ts'
import { type Argv, OK } from '../../../client/redis/reply.ts'
import type { CallOperation } from '../../../client/routing/calls/types.ts'
import type { ExecutorDeps } from './deps.ts'
import { CALL_OPTIONS, failureReply, type Run } from './partition-client.ts'

const MS_PER_UNIT: ReadonlyMap<string, number> = new Map([
  ['ex', 1_000],
  ['px', 1]
])
const HIT: Lookups = { hits: 1, misses: 0 }
const MISS = completed(null, { hits: 0, misses: 1 })
const ORDINARY_TTL = /^[1-9]\d{0,9}$/

/**
 * Sends a run to its leader. If the database is spread over partitions, a single simple `GET` or
 * `SET` goes as a plain get or put, because too few calls share a partition to batch them.
 */
export function submitRun(deps: ExecutorDeps, run: Run): void {
  const call = run.calls.length === 1 ? run.calls[0] : undefined
  const operation = call && plainOperation(deps, call)
  if (operation === undefined) {
    deps.client.submit(run)
    return
  }
  const options =
    run.bytes < LARGE_WRITE_BYTES ? CALL_OPTIONS : deps.client.largeWriteOptions([run])
  deps.context.call(
    operation,
    run.isReadOnly ? options : { ...options, waiter: run },
    (outcome) => {
      if (!outcome.ok) {
        const fail = (): void => run.onOutcomes([completed(failureReply(outcome.failure))])
        // Report the failure asynchronously, so that a long pipeline of failing calls cannot
        // overflow the stack.
        deps.context.timers.soon(fail)
      } else if (outcome.kind !== 'get') run.onOutcomes([completed(OK)])
      else if (outcome.record?.attributes?.pageSet !== undefined) deps.client.submit(run)
      else if (outcome.record === undefined) run.onOutcomes([MISS])
      else run.onOutcomes([completed(toByteString(outcome.record.value), HIT)])
    }
  )
}

/**
 * The get or put that is equivalent to the call. Undefined if there is none, or if the call could
 * raise a keyspace event or get an error reply.
 */
function plainOperation(deps: ExecutorDeps, call: Call): CallOperation | undefined {
  const { layout, settings } = deps.settings
  const { database, commands, principal, watched } = call
  if (!layout.isSpread(database) || settings.events !== '' || watched !== undefined)
    return undefined
  const argv = commands[0] ?? []
  const name = deps.commands.find(argv[0])?.spec.name
  if (name !== 'get' && name !== 'set') return undefined
  const storedKey = layout.storedKey(database, argv[1] ?? '')
  if (storedKey.length > KEY_BYTES_MAX || deps.denial(principal, 'read', storedKey))
    return undefined
  const key = toBytes(storedKey)
  if (name === 'set')
    return deps.denial(principal, 'write', storedKey) ? undefined : putOf(key, argv)
  return argv.length === 2 ? { kind: 'get', key, consistency: 'strong' } : undefined
}

function putOf(key: Uint8Array, argv: Argv): CallOperation | undefined {
  const [, , text, unit = '', amount = ''] = argv
  if (text === undefined || text.length > VALUE_BYTES_MAX) return undefined
  const put = { type: 'put', key, value: toBytes(text) } as const
  if (argv.length === 3) return { kind: 'mutate', operation: put }
  const unitMs = MS_PER_UNIT.get(unit.toLowerCase())
  if (argv.length !== 5 || unitMs === undefined || !ORDINARY_TTL.test(amount)) return undefined
  return { kind: 'mutate', operation: { ...put, ttlMs: Number(amount) * unitMs } }
}
