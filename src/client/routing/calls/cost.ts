import { type DataOperation, valueBytesOf } from '../../../base/protocol/keys/operation.ts'
import type { CallOperation } from './types.ts'

/** Costs are in bytes. A key costs a node about as much as this many bytes of a value. */
export const KEY_COST = 2 * 1024
/** Up to this cost, a call weighs 1. */
const WEIGHT_COST = 16 * 1024
/** From this cost on, a call is limited apart from the small ones, so that those pass it. */
export const LARGE_COST = 64 * 1024

type Step = DataOperation | { readonly type: 'get' }

export const costOf = (step: Step): number =>
  KEY_COST + (step.type === 'get' ? 0 : valueBytesOf(step))
export const costOfAll = (steps: readonly Step[]): number =>
  steps.reduce((sum, step) => sum + costOf(step), 0)
export const weightOf = (cost: number): number => Math.ceil(cost / WEIGHT_COST) || 1

export function costOfCall(call: CallOperation): number {
  if (call.kind === 'transact') return costOfAll(call.writes)
  return call.kind === 'mutate' && call.operation.type === 'put' ? costOf(call.operation) : KEY_COST
}
