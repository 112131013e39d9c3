import { unreachable } from '../../../base/platform/assert.ts'
import { type Call, type Input, inputName } from '../../../client/redis/call.ts'
import type { ByteString, Reply } from '../../../client/redis/reply.ts'
import { errorReply, isArrayReply } from '../../../client/redis/reply.ts'
import type { OnReply, RedisSession } from './api.ts'
import type { ExecutorDeps } from './deps.ts'
import type { KeySelection } from './key-scan.ts'
import {
  countKeys,
  isErrorReply,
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
  const withSettings = (run: () => void): void =>
    deps.settings.refresh((failed) => (failed === undefined ? run() : done(failureReply(failed))))
  switch (input.type) {
    case 'keys':
      withSettings(() => listForCall(deps, { ...input, principal }, done))
      return
    case 'scan':
      withSettings(() => scanKeys(deps, { ...input, principal, type: undefined }, done))
      return
    case 'command':
      if (input.argv[0] === 'dbsize')
        withSettings(() => countKeys(deps, { ...input, principal }, done))
      else if (input.argv[0] === 'randomkey')
        withSettings(() => sampleForCall(deps, { ...input, principal }, done))
      else if (runLocally === undefined) later(NO_SERVER)
      else runLocally(input.argv, later)
      return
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

function listForCall(deps: ExecutorDeps, selection: KeySelection, done: OnReply): void {
  const all: ByteString[] = []
  const onKeys = (keys: readonly ByteString[]): Reply | undefined =>
    all.push(...keys) > LISTING_KEYS_MAX ? TOO_MANY_KEYS : undefined
  const list = (): void => listKeys(deps, selection, onKeys, (error) => done(error ?? all))
  if (selection.pattern !== '*') list()
  else {
    storedCount(deps, selection, (count = 0) => {
      if (typeof count !== 'number') done(count)
      else if (count > LISTING_KEYS_MAX) done(TOO_MANY_KEYS)
      else list()
    })
  }
}

/** Returns no keys if the call should list them instead. */
function sampleForCall(deps: ExecutorDeps, scope: Scope, done: OnReply): void {
  storedCount(deps, scope, (count = Infinity) => {
    if (typeof count !== 'number') done(count)
    else if (count <= UNSAMPLED_KEYS_MAX) done([])
    else sampleKeys(deps, scope, SAMPLE_KEYS, done)
  })
}
