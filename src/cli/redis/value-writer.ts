import { errorOf } from '../../base/protocol/errors.ts'
import { resultOf } from '../../client/calls/promises.ts'
import type { RedisKey } from '../../client/redis/key-layout.ts'
import type { RemoteRedis } from '../../client/redis/remote-call.ts'
import { type Argv, ReplyError } from '../../client/redis/reply.ts'
import { failureOf } from '../../client/redis/value-reader.ts'
import type { Write } from './source-values.ts'

const BATCH_COMMANDS_MAX = 512
const BATCH_BYTES_MAX = 512 * 1024
const COMMAND_BYTES_MAX = 8_000_000

interface Destination {
  /** Undefined in a dry run. */
  readonly remote: RemoteRedis | undefined
  readonly timeoutMs: number
}

interface NewValue {
  readonly target: RedisKey
  readonly writes: AsyncIterable<Write> | Iterable<Write>
  readonly ttlMs: number | undefined
  /** Whether to add to the key's current value instead of replacing it. */
  readonly appends?: boolean
}

/** Rejects with ReplyError if the value is refused. Any other failure rejects with KeyMeshError. */
export async function writeValue(
  destination: Destination,
  { target, writes, ttlMs, appends }: NewValue
): Promise<void> {
  const { key } = target
  const expiresAt = performance.now() + (ttlMs ?? 0)
  const commands: Argv[] = appends ? [] : [['del', key]]
  let bytes = 0
  const flush = (): Promise<void> => {
    // Every batch sets the expiry time, because the key can expire between two batches.
    if (ttlMs !== undefined)
      commands.push(['pexpire', key, `${Math.ceil(expiresAt - performance.now())}`])
    bytes = 0
    return run(destination, target, commands.splice(0))
  }
  for await (const [name, ...args] of writes) {
    const size = args.reduce((sum, { length }) => sum + length, key.length)
    if (size > COMMAND_BYTES_MAX) {
      throw new ReplyError(`an element has ${size} bytes; the maximum is ${COMMAND_BYTES_MAX}`)
    }
    const isFull = commands.length >= BATCH_COMMANDS_MAX || bytes + size > BATCH_BYTES_MAX
    if (isFull && bytes > 0) await flush()
    commands.push([...name.split(' '), key, ...args])
    bytes += size
  }
  await flush()
}

async function run(
  { remote, timeoutMs }: Destination,
  key: RedisKey,
  commands: readonly Argv[]
): Promise<void> {
  if (remote === undefined || commands.length === 0) return
  const replies = await resultOf(
    remote.call({ ...key, commands, isWrite: true }, { timeoutMs, queues: true })
  )
  const failed = replies.ok ? replies.value.map(failureOf).find(Boolean) : replies.failure
  if (failed === undefined) return
  throw failed.code === 'invalid_argument' ? new ReplyError(failed.message) : errorOf(failed)
}
