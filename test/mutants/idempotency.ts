import type { Edit, Mutant } from './mutant.ts'

const REPEATS = 'test/simulation/requests/repeats-after-crash.slow.test.ts'
const COMMANDS = 'test/unit/core/auth/once-commands.test.ts'
const SHARES = 'test/unit/core/server/requests/request-shares.slow.test.ts'
const STATE = 'src/core/state/state-machine.ts'

function mutant(id: string, description: string, detectedBy: string, edit: Edit): Mutant {
  return { id, description, detectedBy, edits: [edit] }
}

export const IDEMPOTENCY_MUTANTS: readonly Mutant[] = [
  mutant('M7943', 'a command ignores its idempotency key', REPEATS, {
    file: 'src/client/routing/dispatch.ts',
    from: 'call.options.once?.()',
    to: 'undefined'
  }),
  mutant('M7944', 'a repeat gets a grant that has expired', REPEATS, {
    file: 'src/core/state/locks/locks.ts',
    from: 'at.time) !== LOST',
    to: 'at.time) !== undefined'
  }),
  mutant('M7945', 'a repeat gets the refusal of the first request', REPEATS, {
    file: STATE,
    from: "earlier.type !== 'refused'",
    to: 'true'
  }),
  mutant('M7946', 'a cancelled request releases a grant that a repeat may have', REPEATS, {
    file: 'src/client/operations/locks/lock-acquire.ts',
    from: 'this.#spec.once === undefined',
    to: 'true'
  }),
  mutant('M7947', 'a change to a failed job commits without its response', REPEATS, {
    file: 'src/interfaces/http/routes/queues.ts',
    from: 'backend: storing',
    to: 'backend'
  }),
  mutant('M7948', 'a repeated delete by prefix deletes newer keys', REPEATS, {
    file: 'src/interfaces/http/routes/scans.ts',
    from: '{ idempotency: withInnerKey(idempotency), run }',
    to: '{ idempotency: undefined, run }'
  }),
  mutant('M7949', 'a repeated touch with a fence runs again', REPEATS, {
    file: 'src/interfaces/http/idempotent-fence.ts',
    from: 'transactIdempotent(backend, inner, options,',
    to: 'backend.transact(transaction, options,'
  }),
  mutant('M7953', 'a client may choose the idempotency key of a command', COMMANDS, {
    file: 'src/core/auth/rules.ts',
    from: 'once === undefined ? actionOfCommand(operation) : NODES_ONLY',
    to: 'actionOfCommand(operation)'
  }),
  mutant('M7954', 'the idempotency key of a release counts towards no share', SHARES, {
    file: 'src/core/server/requests/request-shares.ts',
    from: 'command.once && tables.keyDemand(command.once.key, 0, principal)',
    to: 'undefined'
  })
]
