/** A request on one key. `ifRevision: 0` requires the key to be absent. */
export type Call =
  | { readonly type: 'get' }
  | { readonly type: 'put'; readonly value: string; readonly ifRevision?: number }
  | { readonly type: 'delete'; readonly ifRevision?: number }
  | { readonly type: 'increment'; readonly by: number; readonly ifRevision?: number }
  /** A new revision of the same value. */
  | { readonly type: 'touch'; readonly ifRevision?: number }

/** The result of a call. `conflict` carries the key's revision, or 0 if the key is absent. */
export type Answer =
  | { readonly type: 'value'; readonly value: string; readonly revision: number }
  | { readonly type: 'absent' }
  | { readonly type: 'written'; readonly revision: number }
  | { readonly type: 'deleted'; readonly revision: number }
  | { readonly type: 'counted'; readonly value: number; readonly revision: number }
  | { readonly type: 'conflict'; readonly revision: number }
  | { readonly type: 'not-a-number' }

/**
 * The model of one key. An absent key has revision 0. After a write with an unknown outcome,
 * `revision` is undefined until an answer reveals it, and is at least `low`. Invariant: every known
 * revision so far is at most `low`, and the next write has a higher revision.
 */
export interface Register {
  readonly value: string | undefined
  readonly revision: number | undefined
  readonly low: number
}

export const EMPTY: Register = { value: undefined, revision: 0, low: 0 }

/**
 * Returns the register after `call` returned `answer`, or undefined if that answer is impossible.
 * Returns the same object if the call neither changed nor revealed anything.
 */
export function step(register: Register, call: Call, answer: Answer): Register | undefined {
  if (answer.type === 'conflict') {
    const expected = call.type === 'get' ? undefined : call.ifRevision
    if (expected === undefined || expected === answer.revision) return undefined
    return learn(register, answer.revision)
  }
  const met = condition(register, call)
  if (met === undefined) return undefined
  switch (call.type) {
    case 'get':
      return stepGet(met, answer)
    case 'put':
      return answer.type === 'written' ? written(met, call.value, answer.revision) : undefined
    case 'delete':
      return stepDelete(met, answer)
    case 'increment':
      return stepIncrement(met, call.by, answer)
    case 'touch':
      return stepTouch(met, answer)
  }
}

/** Applies a call with an unknown outcome. Returns undefined if the call would change nothing. */
export function stepUnseen(register: Register, call: Call): Register | undefined {
  const met = condition(register, call)
  if (met === undefined) return undefined
  const low = met.low + 1
  switch (call.type) {
    case 'get':
      return undefined
    case 'put':
      return { value: call.value, revision: undefined, low }
    case 'delete':
      return met.value === undefined ? undefined : { value: undefined, revision: 0, low }
    case 'increment': {
      const sum = added(met.value, call.by)
      return sum === undefined ? undefined : { value: String(sum), revision: undefined, low }
    }
    case 'touch':
      return met.value === undefined ? undefined : { value: met.value, revision: undefined, low }
  }
}

function stepGet(register: Register, answer: Answer): Register | undefined {
  if (answer.type === 'absent') return register.value === undefined ? register : undefined
  if (answer.type !== 'value' || register.value !== answer.value) return undefined
  return learn(register, answer.revision)
}

function stepDelete(register: Register, answer: Answer): Register | undefined {
  if (answer.type === 'absent') return register.value === undefined ? register : undefined
  if (answer.type !== 'deleted' || register.value === undefined) return undefined
  return answer.revision > register.low
    ? { value: undefined, revision: 0, low: answer.revision }
    : undefined
}

function stepIncrement(register: Register, by: number, answer: Answer): Register | undefined {
  const sum = added(register.value, by)
  if (answer.type === 'not-a-number') return sum === undefined ? register : undefined
  if (answer.type !== 'counted' || sum !== answer.value) return undefined
  return written(register, String(sum), answer.revision)
}

function stepTouch(register: Register, answer: Answer): Register | undefined {
  if (register.value === undefined) return answer.type === 'absent' ? register : undefined
  return answer.type === 'written' ? written(register, register.value, answer.revision) : undefined
}

function written(register: Register, value: string, revision: number): Register | undefined {
  return revision > register.low ? { value, revision, low: revision } : undefined
}

function condition(register: Register, call: Call): Register | undefined {
  if (call.type === 'get' || call.ifRevision === undefined) return register
  return learn(register, call.ifRevision)
}

/** Fixes the register's revision. Returns undefined if `revision` is impossible. */
function learn(register: Register, revision: number): Register | undefined {
  if (register.value === undefined) return revision === 0 ? register : undefined
  if (register.revision !== undefined) return register.revision === revision ? register : undefined
  return revision >= register.low ? { value: register.value, revision, low: revision } : undefined
}

/** Returns undefined if the value or the sum is not a safe integer. */
function added(value: string | undefined, by: number): number | undefined {
  if (value !== undefined && !/^(0|-?[1-9]\d*)$/.test(value)) return undefined
  const before = value === undefined ? 0 : Number(value)
  const after = before + by
  return Number.isSafeInteger(before) && Number.isSafeInteger(after) ? after : undefined
}
