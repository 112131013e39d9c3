import {
  type Command,
  decodeCommand,
  type Operation
} from '../../../src/base/protocol/commands/command.ts'
import { partsOf } from '../../../src/base/protocol/commands/operations.ts'
import { keysOfWork, type Work } from '../../../src/base/protocol/commit/transaction.ts'
import type { GroupId } from '../../../src/base/protocol/ids.ts'
import type { Entry } from '../../../src/core/raft/types.ts'
import type { LogPort } from '../../../src/core/replication/partition/replica-port.ts'
import { commandsByGroup } from '../../../src/core/state/log/log-entry.ts'
import {
  BACKUP_PREFIX,
  CHUNK_PREFIX,
  DATA_PREFIX,
  dataKey,
  EXPIRY_PREFIX,
  HISTORY_PREFIX,
  IDEMPOTENCY_PREFIX,
  IDEMPOTENCY_QUEUE_KEY,
  LEASE_PREFIX,
  PAGE_PREFIX,
  UNREFERENCED_PREFIX
} from '../../../src/core/state/rows/row-keys.ts'
import type { StateMachine } from '../../../src/core/state/state-machine.ts'
import { prefixRange } from '../../../src/core/storage/layout/store-keys.ts'
import type { SimulatedNode } from '../../../src/testing/simulation/node.ts'
import { storeKeyOf } from '../storage/row-damage.ts'

/** One row of a partition, or all that begin with a prefix. */
type Rows = { readonly group: GroupId } & (
  | { readonly key: Uint8Array }
  | { readonly prefix: Uint8Array }
)

interface Applying {
  readonly command: Command
  readonly state: StateMachine
  readonly states: LogPort['states']
}

const records = (group: GroupId, keys: readonly Uint8Array[]): Rows[] =>
  keys.map((key) => ({ group, key: dataKey(key) }))

const under =
  (...prefixes: readonly Uint8Array[]) =>
  (_: unknown, { state: { group } }: Applying): Rows[] =>
    prefixes.map((prefix) => ({ group, prefix }))

const ownKey = ({ key }: { readonly key: Uint8Array }, { state }: Applying): Rows[] =>
  records(state.group, [key])

const ownKeys = ({ keys }: { readonly keys: readonly Uint8Array[] }, { state }: Applying): Rows[] =>
  records(state.group, keys)

const ownWork = ({ work }: { readonly work: Work }, { state }: Applying): Rows[] =>
  records(state.group, keysOfWork(work))

const keysOfParts = (operation: Operation): Rows[] =>
  partsOf(operation).flatMap((part) => records(part.group as GroupId, keysOfWork(part)))

const heldKeys = (_: unknown, { command, state }: Applying): Rows[] =>
  records(state.group, state.transactions.part(command)?.holds.map(({ key }) => key) ?? [])

const idempotencyRows = under(IDEMPOTENCY_PREFIX, IDEMPOTENCY_QUEUE_KEY)
const pages = under(PAGE_PREFIX, UNREFERENCED_PREFIX)

/** Reading the list of a lease would bring it into the cache, so all keys count as leased. */
const leasedKeys = under(LEASE_PREFIX, DATA_PREFIX)

/** The entry works on what a replica keeps in memory. */
const NO_ROWS = undefined

/** The stored rows that each kind of command may read, replace or delete. */
const ROWS_OF = {
  put: ownKey,
  delete: ownKey,
  increment: ownKey,
  touch: ownKey,
  'write-batch': keysOfParts,
  clear: ({ listed }, { state }) => records(state.group, listed?.keys ?? []),
  claim: idempotencyRows,
  once: ({ operation }, at) => [...ownKey(operation, at), ...idempotencyRows(operation, at)],
  tick: NO_ROWS,
  sweep: (sweep, at) => [...ownKeys(sweep, at), ...under(EXPIRY_PREFIX)(sweep, at)],
  'register-node': NO_ROWS,
  'close-session': NO_ROWS,
  'evict-sessions': NO_ROWS,
  'change-cluster': NO_ROWS,
  'change-log': NO_ROWS,
  history: under(HISTORY_PREFIX),
  transact: keysOfParts,
  create: ownWork,
  prepare: ownWork,
  decide: ownWork,
  decline: NO_ROWS,
  commit: heldKeys,
  abort: heldKeys,
  resolve: heldKeys,
  forget: NO_ROWS,
  'prepare-round': keysOfParts,
  'decide-round': keysOfParts,
  'resolve-round': ({ parts }, { command: { session }, states }) =>
    parts.flatMap(({ group, seq }) => {
      const holds = states.get(group)?.transactions.part({ session, seq })?.holds ?? []
      return records(
        group,
        holds.map(({ key }) => key)
      )
    }),
  acquire: NO_ROWS,
  renew: under(LEASE_PREFIX),
  release: leasedKeys,
  leave: NO_ROWS,
  expire: leasedKeys,
  'checkpoint-locks': NO_ROWS,
  backup: under(BACKUP_PREFIX),
  'rewind-backup': under(BACKUP_PREFIX, HISTORY_PREFIX),
  'purge-backup': under(BACKUP_PREFIX),
  'begin-restore': leasedKeys,
  restore: ({ records: all }, at) => ownKeys({ keys: all.map(({ key }) => key) }, at),
  barrier: under(BACKUP_PREFIX),
  seal: under(BACKUP_PREFIX),
  'copy-target': under(BACKUP_PREFIX),
  evaluate: NO_ROWS,
  'store-batch': (batch, at) => [
    ...ownKeys({ keys: [...batch.reads, ...batch.writes].map(({ key }) => key) }, at),
    ...pages(batch, at)
  ],
  'store-chunks': NO_ROWS,
  'apply-chunk': under(CHUNK_PREFIX, DATA_PREFIX, PAGE_PREFIX),
  'sweep-pages': pages,
  'flush-sections': under(DATA_PREFIX),
  'sweep-sections': ownKeys
} as const satisfies {
  readonly [Type in Operation['type']]:
    | ((operation: Operation & { readonly type: Type }, at: Applying) => readonly Rows[])
    | typeof NO_ROWS
}

export type TypeWithRows = {
  [Type in Operation['type']]: (typeof ROWS_OF)[Type] extends typeof NO_ROWS ? never : Type
}[Operation['type']]

export const TYPES_WITH_ROWS = Object.entries(ROWS_OF).flatMap(([type, rowsOf]) =>
  rowsOf === NO_ROWS ? [] : [type as TypeWithRows]
)

/** The store keys of the rows that the commands of `types` in `entry` concern. */
export function storedRowsOf(
  node: SimulatedNode,
  { group: log, states }: LogPort,
  { kind, data }: Entry,
  types: readonly Operation['type'][]
): readonly Uint8Array[] {
  if (kind !== 'command') return []
  const rows = [...commandsByGroup(log, data)].flatMap(([group, commands]) =>
    commands.map(decodeCommand).flatMap((command) => {
      const { operation } = command
      const state = states.get(group)
      if (state === undefined || !types.includes(operation.type)) return []
      const rowsOf = ROWS_OF[operation.type] as
        | ((of: Operation, at: Applying) => Rows[])
        | undefined
      return rowsOf?.(operation, { command, state, states }) ?? []
    })
  )
  return rows
    .filter(({ group }) => states.get(group) !== undefined)
    .flatMap((one) => {
      const gte = storeKeyOf(node, one.group, 'key' in one ? one.key : one.prefix)
      const range = 'key' in one ? { gte, lt: Uint8Array.of(...gte, 0) } : prefixRange(gte)
      return node.store.all(range).map(([key]) => key)
    })
}
