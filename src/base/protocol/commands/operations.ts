import type { Chain, Member } from '../commit/round-steps.ts'
import type { Work } from '../commit/transaction.ts'
import type { GroupId } from '../ids.ts'
import { type DataOperation, isDataOperation, WRITES } from '../keys/operation.ts'
import { REQUESTS, type Request, type Sender } from '../links/request.ts'
import type { ClearStep } from './clear.ts'
import { type Operation, operationTypeOf } from './command.ts'
import type { LockName } from './lock.ts'
import { type WriteBatch, workOf } from './write-batch.ts'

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
  readonly sender: Sender
  /** An operation that unblocks other requests is `exempt` from admission control. */
  readonly admission: 'limited' | 'exempt'
  readonly space: Space | ((operation: O) => Space)
  /** What the traffic history counts it as. */
  readonly traffic: 'writes' | 'transactions' | 'none'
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
function partsOfRound({ chains }: { readonly chains: readonly Chain[] }): readonly Work[] {
  const first = chains[0]?.members
  if (chains.length === 1 && first?.length === 1) return (first[0] as Member).parts
  const all: Work[] = []
  for (const { members } of chains) for (const { parts } of members) all.push(...parts)
  return all
}
const asWork = (write: DataOperation): readonly Work[] => [{ checks: NONE, writes: [write] }]
const spaceOfWork = (parts: readonly Work[]): Space =>
  parts.some(({ writes }) => writes.some(({ type }) => WRITES[type].createsKey)) ? 'grows' : 'keeps'
const partsOfBatch = ({ writes }: WriteBatch): readonly LocatedWork[] =>
  writes.filter((write) => write !== undefined).map(workOf)
const hasOnlyDeletes = ({ writes }: WriteBatch): boolean =>
  writes.every((write) => write === undefined || write.operation.type === 'delete')
const workOfClear = ({ listed }: ClearStep): readonly Work[] =>
  listed ? [{ checks: NONE, writes: listed.keys.map((key) => ({ type: 'delete', key })) }] : NONE

const INTERNAL = {
  sender: 'node',
  admission: 'limited',
  space: 'grows',
  traffic: 'none',
  key: () => undefined,
  parts: () => NONE
} as const
const DECISION = { ...INTERNAL, admission: 'exempt', space: 'always' } as const
const LOCK_END = { ...DECISION, space: 'ends' } as const
/** The disks were checked before: by the anchor of the transaction, or for each Redis command. */
const ADMITTED = { ...INTERNAL, space: 'keeps' } as const
const RETIRED = { ...ADMITTED, parts: ownWork } as const
const CLIENT = { ...INTERNAL, sender: 'client' } as const
const WRITE = { ...CLIENT, traffic: 'writes', key: ownKey, parts: asWork } as const

export const OPERATIONS = {
  put: WRITE,
  delete: { ...WRITE, space: 'frees' },
  increment: WRITE,
  touch: { ...WRITE, space: 'keeps' },
  // The leader prices each write of a batch as a command of its own, and counts it as such.
  'write-batch': {
    ...CLIENT,
    space: (batch) => (hasOnlyDeletes(batch) ? 'frees' : spaceOfWork(partsOfBatch(batch))),
    parts: partsOfBatch
  },
  clear: { ...CLIENT, space: 'frees', traffic: 'writes', parts: workOfClear },
  // A client that chose the idempotency key could read another user's stored response.
  claim: {
    ...INTERNAL,
    sender: 'trusted',
    space: 'frees',
    key: ({ idempotency }) => idempotency.key
  },
  once: {
    ...WRITE,
    sender: 'trusted',
    space: ({ operation }) => spaceOfWork(asWork(operation)),
    key: ({ operation }) => operation.key,
    parts: ({ operation }) => asWork(operation)
  },
  tick: { ...INTERNAL, sender: 'trusted', space: 'frees' },
  sweep: { ...INTERNAL, sender: 'trusted', space: 'frees' },
  'register-node': { ...INTERNAL, sender: 'trusted' },
  'close-session': { ...CLIENT, space: 'frees' },
  'evict-sessions': { ...INTERNAL, space: 'frees' },
  'change-cluster': CLIENT,
  'change-log': DECISION,
  history: { ...INTERNAL, space: 'always' },

  transact: {
    ...CLIENT,
    space: ({ parts, allowsLowDisk }) => (allowsLowDisk ? 'keeps' : spaceOfWork(parts)),
    traffic: 'transactions',
    parts: ({ parts }) => parts
  },
  // With a step of two-phase commit, a client could break the transactions of others.
  decline: { ...ADMITTED, space: 'frees' },
  abort: DECISION,
  resolve: DECISION,
  forget: DECISION,
  'prepare-round': { ...ADMITTED, parts: partsOfRound },
  'decide-round': { ...ADMITTED, parts: partsOfRound },
  'resolve-round': DECISION,
  create: RETIRED,
  prepare: RETIRED,
  decide: RETIRED,
  commit: DECISION,

  // A lock is small and expires. Workers need one for each job that they remove from a queue.
  acquire: { ...CLIENT, space: 'keeps', traffic: 'writes', key: ownKey },
  renew: {
    ...CLIENT,
    admission: 'exempt',
    space: 'frees',
    traffic: 'writes',
    key: firstKey
  },
  release: { ...LOCK_END, sender: 'client', traffic: 'writes', key: ownKey },
  leave: { ...LOCK_END, sender: 'client', key: ownKey },
  expire: { ...LOCK_END, key: firstKey },
  'checkpoint-locks': { ...INTERNAL, space: 'frees', key: firstKey },

  // A starting backup pauses writes until its `confirm` step, which must not queue behind them. It
  // needs little space, and only briefly.
  backup: { ...CLIENT, admission: 'exempt', space: 'frees' },
  'rewind-backup': { ...INTERNAL, space: 'frees' },
  'purge-backup': { ...INTERNAL, space: 'frees' },
  'begin-restore': CLIENT,
  restore: CLIENT,
  // The writes that wait for a barrier must not keep it from being renewed or lowered.
  barrier: { ...DECISION, sender: 'client' },
  seal: { ...DECISION, sender: 'client' },
  'copy-target': { ...DECISION, sender: 'client' },

  evaluate: { ...CLIENT, traffic: 'writes' },
  'store-batch': ADMITTED,
  'store-chunks': {
    ...ADMITTED,
    space: ({ onlyDeletes }) => (onlyDeletes ? 'frees' : 'keeps')
  },
  'apply-chunk': DECISION,
  'sweep-pages': { ...INTERNAL, space: 'frees' },
  'flush-sections': { ...INTERNAL, space: 'frees', traffic: 'writes' },
  'sweep-sections': { ...INTERNAL, space: 'frees' }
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

/** Whether a client may never send the request, even if the cluster has no users. */
export function isNodeOnly({ kind, body }: Pick<Request, 'kind' | 'body'>): boolean {
  const type = kind === 'mutate' ? operationTypeOf(body) : undefined
  return (type === undefined ? REQUESTS[kind] : OPERATIONS[type]).sender === 'node'
}
