import { unreachable } from '../../../base/platform/assert.ts'
import { type Coroutine, spawn } from '../../../base/platform/coroutine.ts'
import { type Call, type Input, inputName } from '../../../client/redis/call.ts'
import {
  type ByteString,
  errorReply,
  isArrayReply,
  isErrorReply,
  type Reply
} from '../../../client/redis/reply.ts'
import type { OnReply, RedisSession } from './api.ts'
import type { ExecutorDeps } from './deps.ts'
import type { KeySelection } from './key-scan.ts'
import {
  countKeys,
  listKeys,
  type Scope,
  sampleKeys,
  scanKeys,
  storedCount
} from './node-commands.ts'
import { failureReply } from './partition-client.ts'

interface Supplier {
  readonly deps: ExecutorDeps
  readonly runLocally: RedisSession['runLocally']
}

/** The event loop handles a call's listing as a whole. */
const LISTING_KEYS_MAX = 250_000
const TOO_MANY_KEYS = errorReply(
  `ERR a script or transaction can list or flush a maximum of ${LISTING_KEYS_MAX} keys; send the ` +
    'command on its own. Nothing was changed'
)
/** `RANDOMKEY` picks from all keys of a database up to this size, and otherwise from a sample. */
const UNSAMPLED_KEYS_MAX = 4_096
const SAMPLE_KEYS = 1_024
const NO_SERVER = errorReply('ERR the command needs a Redis connection')

/** Whether `runLocally` supplies the input. An error is then a reply that a script can catch. */
export const isServerCommand = (input: Input): boolean =>
  input.type === 'command' && input.argv[0] !== 'dbsize' && input.argv[0] !== 'randomkey'

/** Gets what a call needs from outside its partition, or an error. `done` is called later. */
export function supplyInput(supplier: Supplier, call: Call, input: Input, done: OnReply): void {
  const { deps, runLocally } = supplier
  const { principal } = call
  const later: OnReply = (reply) => deps.context.timers.soon(() => done(reply))
  const withSettings = (supply: Coroutine<Reply>): void =>
    deps.settings.refresh((failed) => (failed ? done(failureReply(failed)) : spawn(supply, done)))
  switch (input.type) {
    case 'keys':
      return withSettings(listForCall(deps, { ...input, principal }))
    case 'scan':
      return withSettings(scanKeys(deps, { ...input, principal, type: undefined }))
    case 'command': {
      const [name] = input.argv
      if (name === 'dbsize') return withSettings(countKeys(deps, { ...input, principal }))
      if (name === 'randomkey') return withSettings(sampleForCall(deps, { ...input, principal }))
      return runLocally === undefined ? later(NO_SERVER) : runLocally(input.argv, later)
    }
    case 'subscriptions': {
      const { channels } = input
      const [attempts = 0] = (call.inputs?.get(inputName(input)) ?? []) as readonly number[]
      deps.broadcast.announce({ type: 'query', argv: [input.type, ...(channels ?? [])] }, (nodes) =>
        later([attempts + 1, channels ?? null, nodes.filter(isArrayReply).flat()])
      )
      return
    }
    case 'catalog': {
      const { name, value } = input
      if (value === undefined) deps.catalogStore.read(name, done)
      else
        deps.catalogStore.store(name, value, (reply) => done(isErrorReply(reply) ? reply : value))
      return
    }
    default:
      unreachable(input)
  }
}

function* listForCall(deps: ExecutorDeps, selection: KeySelection): Coroutine<Reply> {
  const count = selection.pattern === '*' ? ((yield* storedCount(deps, selection)) ?? 0) : 0
  if (typeof count !== 'number') return count
  if (count > LISTING_KEYS_MAX) return TOO_MANY_KEYS
  const all: ByteString[] = []
  const error = yield* listKeys(deps, selection, (keys) =>
    all.push(...keys) > LISTING_KEYS_MAX ? TOO_MANY_KEYS : undefined
  )
  return error ?? all
}

/** Returns no keys if the call should list them instead. */
function* sampleForCall(deps: ExecutorDeps, scope: Scope): Coroutine<Reply> {
  const count = (yield* storedCount(deps, scope)) ?? Infinity
  if (typeof count !== 'number') return count
  return count <= UNSAMPLED_KEYS_MAX ? [] : yield* sampleKeys(deps, scope, SAMPLE_KEYS)
}
