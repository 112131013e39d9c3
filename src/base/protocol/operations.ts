import { BARRIERS_SINCE } from './barrier.ts'
import { type Operation, operationTypeOf } from './command.ts'
import type { GroupId } from './ids.ts'
import { type DataOperation, isDataOperation, WRITES } from './key-operation.ts'
import type { LockName } from './lock.ts'
import { REQUESTS, type Request, type Sender } from './request.ts'
import { ROUNDS_SINCE } from './round.ts'
import type { Chain } from './round-steps.ts'
import type { Work } from './transaction.ts'

/**
 * The rank of an operation on a disk that is short of space. One that `grows` the data needs a disk
 * that is not low. One that `keeps` about the same space is accepted as long as the node retains
 * the room to delete, and so gives way to one that `frees` space. Some are accepted `always`.
 * One that `ends` a lock is accepted at every level too, but is paced like one that frees space.
 */
export type Space = 'grows' | 'keeps' | 'frees' | 'ends' | 'always'

type LocatedWork = Work & { readonly group?: GroupId }

/** What the code outside the state machine must know about one type of operation. */
interface OperationRule<O> {
  /** The cluster version that it requires. */
  readonly since: number
  readonly sender: Sender
  /** An operation that unblocks other requests is `exempt` from admission control. */
  readonly admission: 'limited' | 'exempt'
  readonly space: Space | ((operation: O) => Space)
  /** What the traffic history counts it as. */
  readonly traffic: 'writes' | 'transactions' | 'none'
  /** Whether it can release pessimistic locks, for which other writes may be waiting. */
  readonly unlocks: boolean
  /** A key that selects its group, or undefined if the sender names the group. */
  readonly key: (operation: O) => Uint8Array | undefined
  /** The checks and writes that a client asked for. Without `group`, in the receiving group. */
  readonly parts: (operation: O) => readonly LocatedWork[]
}

const NONE = [] as const
const ownKey = ({ key }: { readonly key: Uint8Array }): Uint8Array => key
/** All locks of one command are in the same group. */
const firstKey = ({ entries }: { readonly entries: readonly LockName[] }) => entries[0]?.key
const ownWork = ({ work }: { readonly work: Work }): readonly Work[] => [work]
const partsOfRound = ({ chains }: { readonly chains: readonly Chain[] }): readonly Work[] =>
  chains.flatMap(({ members }) => members.flatMap(({ parts }) => parts))
const asWork = (write: DataOperation): readonly Work[] => [{ checks: NONE, writes: [write] }]
const spaceOfWork = (parts: readonly Work[]): Space =>
  parts.some(({ writes }) => writes.some(({ type }) => WRITES[type].createsKey)) ? 'grows' : 'keeps'

const INTERNAL = {
  sender: 'node',
  admission: 'limited',
  space: 'grows',
  traffic: 'none',
  unlocks: false,
  key: () => undefined,
  parts: () => NONE
} as const
const DECISION = { ...INTERNAL, admission: 'exempt', space: 'always' } as const
const LOCK_END = { ...DECISION, space: 'ends' } as const
/** The disks were checked before: by the anchor of the transaction, or for each Redis command. */
const ADMITTED = { ...INTERNAL, space: 'keeps' } as const
const CLIENT = { ...INTERNAL, sender: 'client' } as const
const WRITE = { ...CLIENT, traffic: 'writes', key: ownKey, parts: asWork } as const

export const OPERATIONS = {
  put: { ...WRITE, since: 1 },
  delete: { ...WRITE, since: 1, space: 'frees' },
  increment: { ...WRITE, since: 1 },
  touch: { ...WRITE, since: 1, space: 'keeps' },
  // A client that chose the idempotency key could read another user's stored response.
  claim: {
    ...INTERNAL,
    since: 1,
    sender: 'trusted',
    space: 'frees',
    key: ({ idempotency }) => idempotency.key
  },
  once: {
    ...WRITE,
    since: 1,
    sender: 'trusted',
    space: ({ operation }) => spaceOfWork(asWork(operation)),
    key: ({ operation }) => operation.key,
    parts: ({ operation }) => asWork(operation)
  },
  tick: { ...INTERNAL, since: 1, sender: 'trusted', space: 'frees' },
  sweep: { ...INTERNAL, since: 1, sender: 'trusted', space: 'frees' },
  'register-node': { ...INTERNAL, since: 1, sender: 'trusted' },
  'close-session': { ...CLIENT, since: 3, space: 'frees' },
  'evict-sessions': { ...INTERNAL, since: 4, space: 'frees' },
  'change-cluster': { ...CLIENT, since: 1 },
  'change-log': { ...DECISION, since: 3 },
  history: { ...INTERNAL, since: 4, space: 'always' },

  transact: {
    ...CLIENT,
    since: 1,
    space: ({ parts, allowsLowDisk }) => (allowsLowDisk ? 'keeps' : spaceOfWork(parts)),
    traffic: 'transactions',
    unlocks: true,
    parts: ({ parts }) => parts
  },
  // With a step of two-phase commit, a client could break the transactions of others.
  create: { ...ADMITTED, since: 1, parts: ownWork },
  prepare: { ...ADMITTED, since: 1, parts: ownWork },
  decide: { ...ADMITTED, since: 2, unlocks: true, parts: ownWork },
  decline: { ...ADMITTED, since: 2, space: 'frees' },
  commit: { ...DECISION, since: 1, unlocks: true },
  abort: { ...DECISION, since: 1 },
  resolve: { ...DECISION, since: 1, unlocks: true },
  forget: { ...DECISION, since: 1 },
  'prepare-round': { ...ADMITTED, since: ROUNDS_SINCE, parts: partsOfRound },
  'decide-round': { ...ADMITTED, since: ROUNDS_SINCE, parts: partsOfRound },
  'resolve-round': { ...DECISION, since: ROUNDS_SINCE },

  // A lock is small and expires. Workers need one for each job that they remove from a queue.
  acquire: { ...CLIENT, since: 1, space: 'keeps', traffic: 'writes', key: ownKey },
  renew: {
    ...CLIENT,
    since: 1,
    admission: 'exempt',
    space: 'frees',
    traffic: 'writes',
    key: firstKey
  },
  release: {
    ...LOCK_END,
    since: 1,
    sender: 'client',
    traffic: 'writes',
    unlocks: true,
    key: ownKey
  },
  leave: { ...LOCK_END, since: 1, sender: 'client', key: ownKey },
  expire: { ...LOCK_END, since: 1, unlocks: true, key: firstKey },
  'checkpoint-locks': { ...INTERNAL, since: 3, space: 'frees', key: firstKey },

  // A starting backup pauses writes until its `confirm` step, which must not queue behind them. It
  // needs little space, and only briefly.
  backup: { ...CLIENT, since: 2, admission: 'exempt', space: 'frees' },
  'rewind-backup': { ...INTERNAL, since: 4, space: 'frees' },
  'purge-backup': { ...INTERNAL, since: 2, space: 'frees' },
  'begin-restore': { ...CLIENT, since: 2 },
  restore: { ...CLIENT, since: 2 },
  // The writes that wait for a barrier must not keep it from being renewed or lowered.
  barrier: { ...DECISION, since: BARRIERS_SINCE, sender: 'client' },
  seal: { ...DECISION, since: BARRIERS_SINCE, sender: 'client' },

  evaluate: { ...CLIENT, since: 2, traffic: 'writes' },
  'store-batch': { ...ADMITTED, since: 2 },
  'store-chunks': {
    ...ADMITTED,
    since: 3,
    space: ({ onlyDeletes }) => (onlyDeletes ? 'frees' : 'keeps')
  },
  'apply-chunk': { ...DECISION, since: 3 },
  'sweep-pages': { ...INTERNAL, since: 2, space: 'frees' },
  'flush-sections': { ...INTERNAL, since: 3, space: 'frees', traffic: 'writes' },
  'sweep-sections': { ...INTERNAL, since: 3, space: 'frees' }
} as const satisfies {
  readonly [Type in Operation['type']]: OperationRule<Operation & { readonly type: Type }>
}

type Rules = typeof OPERATIONS
type TypesWith<Facts> = {
  [Type in keyof Rules]: Rules[Type] extends Facts ? Type : never
}[keyof Rules]
type OperationWith<Facts> = Extract<Operation, { readonly type: TypesWith<Facts> }>

const ruleOf = ({ type }: Operation) => OPERATIONS[type] as OperationRule<Operation>

export const keyOf = (operation: Operation): Uint8Array | undefined =>
  ruleOf(operation).key(operation)

export const partsOf = (operation: Operation): readonly LocatedWork[] =>
  ruleOf(operation).parts(operation)

/** The partitions that an operation names, which are all that it concerns if there are several. */
export const groupsOf = (operation: Operation): readonly GroupId[] =>
  (operation.type === 'resolve-round' ? operation.parts : partsOf(operation)).flatMap(
    ({ group }) => group ?? []
  )

export function spaceOf(operation: Operation): Space {
  const { space } = ruleOf(operation)
  return typeof space === 'string' ? space : space(operation)
}

/** The write, if the operation is a single write with or without an idempotency key. */
export function singleWriteOf(operation: Operation): DataOperation | undefined {
  if (operation.type === 'once') return operation.operation
  return isDataOperation(operation) ? operation : undefined
}

export function isForClients(
  operation: Operation
): operation is OperationWith<{ sender: 'client' }> {
  return ruleOf(operation).sender === 'client'
}

export function mayUnlock(operation: Operation): operation is OperationWith<{ unlocks: true }> {
  return ruleOf(operation).unlocks
}

/** Whether a client may never send the request, even if the cluster has no users. */
export function isNodeOnly({ kind, body }: Pick<Request, 'kind' | 'body'>): boolean {
  const type = kind === 'mutate' ? operationTypeOf(body) : undefined
  return (type === undefined ? REQUESTS[kind] : OPERATIONS[type]).sender === 'node'
}
