import type { Model } from './explore.ts'

/*
 * Models `restore --at` behind write barriers, beside a transaction that writes one key in each
 * partition by two-phase commit. The restore reads each key, and takes it back if the transaction
 * has written it. A lease may run out at any step, and the transaction may abort until it commits.
 */

/** Tests disable each rule to show that it is needed. */
export const RULES = {
  /** A barrier whose lease lasts aborts a PREPARE. */
  abortsPrepare: true,
  /** RAISE is answered only when no prepared transaction will write the key. */
  awaitsPrepared: true,
  /** A PREPARE that passes a barrier whose lease has run out removes it. */
  endsWhenPassed: true,
  /** The restore cannot write where its barrier has ended. */
  fencesHolder: true,
  /** The restore succeeds only if it renews the barrier in all partitions after its last write. */
  renewsAtEnd: true
}

export type Rules = Readonly<Record<keyof typeof RULES, boolean>>

export const PARTIAL = 'a restore has succeeded, and has left part of a transaction'
export const UNFENCED = 'a restore has overwritten a key after the end of its barrier'

/** The last step that the restore has completed in a partition. */
const STEPS = ['none', 'raised', 'answered', 'read', 'written', 'renewed'] as const

interface Partition {
  readonly barrier: 'none' | 'leased' | 'lapsed'
  readonly part: 'none' | 'prepared' | 'resolved'
  /** Whether the key has the value of the transaction. */
  readonly isWritten: boolean
  readonly step: (typeof STEPS)[number]
  /** Whether the restore has read that value. */
  readonly mustRevert: boolean
  readonly wasUnfenced: boolean
}

interface State {
  readonly partitions: readonly Partition[]
  readonly transaction: 'pending' | 'committed' | 'aborted'
  readonly restore: 'running' | 'succeeded' | 'failed'
}

type To = (label: string, changes: Partial<Partition>, others?: Partial<State>) => void

const UNTOUCHED: Partition = {
  barrier: 'none',
  part: 'none',
  isWritten: false,
  step: 'none',
  mustRevert: false,
  wasUnfenced: false
}

export function barrierModel(rules: Rules, partitionCount: number): Model<State> {
  const partitions = Array.from({ length: partitionCount }, () => UNTOUCHED)
  return {
    initial: { partitions, transaction: 'pending', restore: 'running' },
    key: (state) => JSON.stringify(state),
    steps(state, to) {
      if (state.transaction === 'pending') {
        to('abort', { ...state, transaction: 'aborted' })
        if (state.partitions.every(({ part }) => part === 'prepared'))
          to('commit', { ...state, transaction: 'committed' })
      }
      if (state.restore === 'running' && allReached(state, 'renewed'))
        to('succeed', { ...state, restore: 'succeeded' })
      for (const [at, one] of state.partitions.entries()) {
        const change: To = (label, changes, others) => {
          const next = state.partitions.with(at, { ...one, ...changes })
          to(`${label} ${at}`, { ...state, ...others, partitions: next })
        }
        if (one.barrier === 'leased') change('lapse', { barrier: 'lapsed' })
        transactionSteps(rules, state, one, change)
        if (state.restore === 'running') restoreSteps(rules, state, one, change)
        else if (one.barrier !== 'none') change('lower', { barrier: 'none' })
      }
    },
    violations,
    probes
  }
}

function transactionSteps(rules: Rules, { transaction }: State, one: Partition, to: To): void {
  if (one.part === 'prepared' && transaction !== 'pending')
    to('resolve', { part: 'resolved', isWritten: transaction === 'committed' })
  if (one.part !== 'none' || transaction !== 'pending') return
  if (one.barrier === 'leased' && rules.abortsPrepare) return
  const ends = one.barrier === 'lapsed' && rules.endsWhenPassed
  to('prepare', { part: 'prepared', barrier: ends ? 'none' : one.barrier })
}

function restoreSteps(rules: Rules, state: State, one: Partition, to: To): void {
  const hasEnded = one.barrier === 'none'
  if (one.barrier === 'lapsed') to('renew', { barrier: 'leased' })
  if (one.step === 'none') to('raise', { barrier: 'leased', step: 'raised' })
  else if (one.step === 'raised') {
    // A RAISE that has waited is applied again.
    if (one.part !== 'prepared' || !rules.awaitsPrepared)
      to('answer', { barrier: 'leased', step: 'answered' })
  } else if (one.step === 'answered' && allReached(state, 'answered'))
    to('read', { step: 'read', mustRevert: one.isWritten })
  else if (one.step === 'read') {
    if (!one.mustRevert) to('skip', { step: 'written' })
    else if (hasEnded && rules.fencesHolder) to('refuse', {}, { restore: 'failed' })
    else to('write', { step: 'written', isWritten: false, wasUnfenced: hasEnded })
  } else if (one.step === 'written' && allReached(state, 'written')) {
    if (hasEnded && rules.renewsAtEnd) to('find ended', {}, { restore: 'failed' })
    else to('renew last', { step: 'renewed' })
  }
}

const allReached = ({ partitions }: State, step: Partition['step']): boolean =>
  partitions.every((one) => STEPS.indexOf(one.step) >= STEPS.indexOf(step))

/** The distinct values of the keys, once the restore has succeeded and all parts are resolved. */
function finalValues({ partitions, restore }: State): ReadonlySet<boolean> {
  const isSettled = restore === 'succeeded' && partitions.every(({ part }) => part === 'resolved')
  return new Set(isSettled ? partitions.map(({ isWritten }) => isWritten) : [])
}

function violations(state: State): readonly string[] {
  const partial = finalValues(state).size > 1 ? [PARTIAL] : []
  return state.partitions.some(({ wasUnfenced }) => wasUnfenced) ? [...partial, UNFENCED] : partial
}

function probes(state: State): readonly string[] {
  if (state.restore === 'failed') return ['the restore fails']
  if (state.transaction !== 'committed') return []
  return Array.from(finalValues(state), (isWritten) =>
    isWritten ? 'the transaction follows the restore' : 'the transaction is reverted'
  )
}
